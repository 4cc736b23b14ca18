"""The changes after a restore point, which the plan of a restore lists."""
