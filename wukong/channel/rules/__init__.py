"""The means to declare the rule of a command: the decorator, the arithmetic of bounds, and checks of values."""
