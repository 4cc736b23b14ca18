export function showNotices({ client, profiles, chatUrl, button }) {
  if (!window.Notification || matchMedia('(pointer: coarse)').matches) return // phones need Web Push
  button.hidden = Notification.permission !== 'default'
  button.onclick = async () => (button.hidden = (await Notification.requestPermission()) !== 'default')

  const notices = new Map()
  const getName = async (id, type) => (await profiles([id], type))[id]?.name ?? id
  const replaces = (update, message) => update.messageId === message.messageId && update.version > message.version

  client.on('message', async (message) => {
    const { channelId, channelType, fromUid, text } = message
    const chat = client.chat(channelId, channelType)
    if (chat.parent) return // a reply in a thread
    const isWatched = document.hasFocus() && document.querySelector('wukong-inbox')?.chat === chat
    if (Notification.permission !== 'granted' || fromUid === client.uid || chat.isMuted || isWatched) return

    const title = await getName(channelId, channelType)
    const sender = channelType === 1 ? '' : `${await getName(fromUid, 1)}: `
    if (!chat.unread || chat.messages.some((each) => replaces(each, message))) return // read or changed in the meantime
    if (notices.get(chat)?.message.messageSeq > message.messageSeq) return // a newer message got its names first
    const hash = `#${new URLSearchParams({ chat: channelId, type: channelType })}`
    // A notice replaces the previous one with the same tag, even from another tab. Without `renotify`, it would do so silently.
    const notice = new Notification(title, { body: sender + (text || 'New message'), tag: hash, renotify: true })
    notice.onclick = () => {
      window.focus()
      location.assign(chatUrl + hash)
    }
    notices.set(chat, { notice, message })
  })

  function closeNotices(isOutdated) {
    for (const [chat, { notice, message }] of notices) {
      if (!isOutdated(chat, message)) continue
      notice.close()
      notices.delete(chat)
    }
  }
  client.subscribe(() => closeNotices((chat) => !chat.unread))
  client.on('update', (update) => closeNotices((chat, message) => replaces(update, message)))
  addEventListener('pagehide', () => closeNotices(() => true)) // a click on them would no longer work
}
