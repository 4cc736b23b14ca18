"""`wukong setup`: the services, the backup job and the configuration of nginx for this machine."""
