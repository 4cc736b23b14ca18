-- Times are Unix times in seconds.
PRAGMA journal_mode = WAL;
-- A commit is on disk before Wukong gets its response.
PRAGMA synchronous = FULL;
PRAGMA foreign_keys = ON;

-- AUTOINCREMENT never reuses an id, so the late result of a request cannot change a newer row.
CREATE TABLE IF NOT EXISTS devices (
    id INTEGER PRIMARY KEY AUTOINCREMENT,
    address TEXT NOT NULL UNIQUE,
    keys BLOB NOT NULL,
    uid TEXT NOT NULL,
    queue TEXT NOT NULL,
    registered_at REAL NOT NULL,
    paused_until REAL NOT NULL DEFAULT 0
);
CREATE INDEX IF NOT EXISTS devices_by_uid ON devices (uid);

-- Messages whose events must be ignored, because the message was recalled or erased.
CREATE TABLE IF NOT EXISTS seen_messages (
    message_id TEXT PRIMARY KEY,
    forget_at REAL NOT NULL
);
CREATE INDEX IF NOT EXISTS seen_messages_by_time ON seen_messages (forget_at);

-- Users with a device whom an event has named. A message can have several events, for the same users or for others.
CREATE TABLE IF NOT EXISTS notified_users (
    message_id TEXT NOT NULL,
    uid TEXT NOT NULL,
    forget_at REAL NOT NULL,
    PRIMARY KEY (message_id, uid)
) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS notified_users_by_time ON notified_users (forget_at);

-- The last change of each block, also of users who have no device yet. `number` orders the changes of one second.
CREATE TABLE IF NOT EXISTS blocks (
    uid TEXT NOT NULL,
    blocked_uid TEXT NOT NULL,
    is_active INTEGER NOT NULL,
    changed_at INTEGER NOT NULL,
    number INTEGER NOT NULL,
    PRIMARY KEY (uid, blocked_uid)
) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS lifted_blocks_by_time ON blocks (changed_at) WHERE NOT is_active;

-- A notification is stored once for all its jobs.
CREATE TABLE IF NOT EXISTS notifications (
    message_id TEXT PRIMARY KEY,
    content TEXT NOT NULL,
    expires_at REAL NOT NULL
);
CREATE INDEX IF NOT EXISTS notifications_by_time ON notifications (expires_at);

-- A job is a notification that one device has yet to get.
CREATE TABLE IF NOT EXISTS jobs (
    id INTEGER PRIMARY KEY AUTOINCREMENT,
    message_id TEXT NOT NULL REFERENCES notifications ON DELETE CASCADE,
    device_id INTEGER NOT NULL REFERENCES devices ON DELETE CASCADE,
    queue TEXT NOT NULL,
    due_at REAL NOT NULL,
    attempts INTEGER NOT NULL DEFAULT 0
);
CREATE INDEX IF NOT EXISTS jobs_by_time ON jobs (queue, due_at);
CREATE INDEX IF NOT EXISTS jobs_by_message ON jobs (message_id);
CREATE INDEX IF NOT EXISTS jobs_by_device ON jobs (device_id);

-- Every event needs the number of jobs, and count(*) would read all of them.
CREATE TABLE IF NOT EXISTS totals AS SELECT 0 AS jobs;

CREATE TRIGGER IF NOT EXISTS job_added AFTER INSERT ON jobs BEGIN
    UPDATE totals SET jobs = jobs + 1;
END;

-- The text of a message is deleted with its last job.
CREATE TRIGGER IF NOT EXISTS job_deleted AFTER DELETE ON jobs BEGIN
    UPDATE totals SET jobs = jobs - 1;
    DELETE FROM notifications
    WHERE message_id = old.message_id AND NOT EXISTS (SELECT 1 FROM jobs WHERE message_id = old.message_id);
END;
