"""What is stored and what apply returns. The commands are in wukong/channel/commands.py."""
