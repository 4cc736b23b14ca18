"""`wukong files`: looks after the store of uploaded files."""
