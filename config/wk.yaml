# Sample configuration. Every key is optional; what is commented out shows its default.
# All keys: docs/configuration.md. Environment variables win over this file: external.ip is WK_EXTERNAL_IP.

mode: release # debug | release | bench
#rootDir: ~/wukongim # data and logs lie below

# --- where the server listens ---
httpAddr: 127.0.0.1:5001 # HTTP API. On another address set managerToken as well
#addr: tcp://0.0.0.0:5100 # clients over TCP
#wsAddr: ws://0.0.0.0:5200 # clients over WebSocket
#wssAddr: wss://0.0.0.0:5210 # clients over WebSocket with TLS
#wssConfig:
#  certFile: /etc/wukong/im.pem
#  keyFile: /etc/wukong/im.key

# --- what clients are told by GET /route ---
#external:
#  ip: 203.0.113.7 # found by itself if absent
#  tcpAddr: im.example:5100
#  wsAddr: ws://im.example:5200

# --- who may do what ---
#managerToken: "" # for operators. If it is set, every API request needs a token in the header `token`
#backendToken: "" # for back ends: without backups, retention and changes of the cluster
tokenAuthOn: true # users log in with tokens that your back end sets; by default anybody can be any user
#whitelistOffOfPerson: true # false: people must be on the receiver's allowlist
#disableEncryption: false

# --- events to your back end ---
#webhook:
#  httpAddr: http://127.0.0.1:8082/
#  focusEvents: [msg.notify, msg.offline, user.onlinestatus]

# --- times ---
#connIdleTime: 3m
#messageRetry:
#  interval: 60s
#  scanInterval: 30s
#  maxCount: 5

# --- cluster ---
#cluster:
#  nodeId: 1001
#  addr: tcp://0.0.0.0:11110
#  initNodes:
#    - 1001@10.0.0.1:11110
#    - 1002@10.0.0.2:11110
#    - 1003@10.0.0.3:11110
#  secret: "" # the same 16 characters or more on every node

# --- this server's own keys ---
wukong:
  clientChannelTypes: [1, 2, 4, 5, 7, 8, 9, 10, 12] # by default also 3, 6 and 11, to which strangers can send
#  slotCount: 16 # fixed when the data folder is made
#  fsync: on
#  httpBodyBytes: 16MiB
#  idempotencyRetention: 7d
#  files: # pictures and other files: docs/files.md
#    url: https://im.example # where clients reach `addr`; files are off without it, and messages keep it forever
#    addr: 0.0.0.0:5400
#    dir: ~/wukongim/files # the nodes of a cluster share one directory, or a bucket (s3.bucket)
#    maxBytes: 25MiB
