export function keepChatInUrl(inbox) {
  function openChatOfUrl() {
    const fields = new URLSearchParams(location.hash.slice(1))
    inbox.channel = fields.get('chat')
    inbox.channelType = Number(fields.get('type')) || 1
  }

  inbox.addEventListener('chatchange', ({ detail: { chat } }) => {
    const url = new URL(location.href)
    url.hash = chat ? new URLSearchParams({ chat: chat.id, type: chat.type }) : ''
    if (url.hash === location.hash) return
    if (!location.hash) history.pushState({ isAfterList: true }, '', url)
    else if (!chat && history.state?.isAfterList) history.back() // the user has clicked the inbox's own arrow
    else history.replaceState(history.state, '', url)
  })
  addEventListener('popstate', openChatOfUrl)
  openChatOfUrl()
}
