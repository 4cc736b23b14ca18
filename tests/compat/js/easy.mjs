// Users of the published EasySDK for JavaScript, driven like those of client.mjs.
import { createInterface } from 'node:readline'
import { WKIM, WKIMEvent } from 'easyjssdk'

/** Returns the commands of a new user. */
function open(user) {
  const say = (event, fields) => console.log('@@' + JSON.stringify({ user, event, ...fields }))
  const fail = (error) => say('failed', { code: error.code, text: error.message })
  let sdk

  return {
    connect({ url, uid, token, pingMs }) {
      sdk = WKIM.init(url, { uid, token }, { singleton: false })
      // The SDK has no options for its timers. It would ping after 25 s, and give up reconnecting after 31 s.
      sdk.PING_INTERVAL_MS = pingMs ?? sdk.PING_INTERVAL_MS
      sdk.initialReconnectDelay = 100
      sdk.maxReconnectAttempts = 20
      // The SDK calls this empty method for each answered ping.
      sdk.handlePong = () => say('pong')
      for (const event of Object.values(WKIMEvent)) {
        sdk.on(event, (value) => say(event, value instanceof Error ? { text: value.message } : value))
      }
      sdk.connect().catch(fail)
    },
    send: ({ channel, type, payload }) => sdk.send(channel, type, payload).then((ack) => say('sent', ack), fail),
    leave: () => sdk.destroy(),
  }
}

const users = {}
createInterface({ input: process.stdin }).on('line', (line) => {
  const { user, ...command } = JSON.parse(line)
  users[user] ??= open(user)
  users[user][command.do](command)
})
