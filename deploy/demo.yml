# One node with the chat demo, to try Wukong on Linux, macOS or Windows: docs/local-setup.md.
#
#   docker compose -f deploy/demo.yml up --build
#
# It checks no tokens, so its ports are published to this machine only. PIP_INDEX_URL in the environment names a mirror of PyPI.
name: wukong-demo

services:
  wukong:
    build:
      context: ..
      args:
        PIP_INDEX_URL: ${PIP_INDEX_URL:-}
    environment:
      # The address that clients are told. Docker Desktop does not let them reach the container's own.
      WK_EXTERNAL_IP: 127.0.0.1
      # Without 3, 6 and 11, through which strangers and blocked users can write: docs/channels.md.
      WK_WUKONG_CLIENTCHANNELTYPES: 1 2 4 5 7 8 9 10 12
      # Lets a page read its chats with any token, as the API does too.
      WK_WUKONG_TRUSTALLCLIENTS: "true"
      # The address under `ports` below. If you publish them on another address, change it here too.
      WUKONG_PUBLISHED_ON: 127.0.0.1
      WK_WUKONG_FILES_URL: http://127.0.0.1:5400
    ports:
      - 127.0.0.1:5001:5001 # HTTP API
      - 127.0.0.1:5100:5100 # clients over TCP
      - 127.0.0.1:5172:5172 # chat demo
      - 127.0.0.1:5200:5200 # clients over WebSocket
      - 127.0.0.1:5300:5300 # console
      - 127.0.0.1:5400:5400 # pictures and other files
    volumes:
      - data:/data
    # Makes signals reach a server that is still starting.
    init: true
    stop_grace_period: 15s
    read_only: true
    tmpfs:
      - /tmp:mode=1777,size=16m
    cap_drop: [ALL]
    security_opt:
      - no-new-privileges:true

volumes:
  data:
