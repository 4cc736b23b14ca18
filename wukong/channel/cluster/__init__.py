"""Rules for what slot 0 stores about the cluster: its nodes, its installation and its last backup."""
