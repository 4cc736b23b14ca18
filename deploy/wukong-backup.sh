#!/bin/sh
# The hourly backup job: docs/backup-jobs.md.
exec wukong backup job "${1:?usage: wukong-backup DIRECTORY}"
