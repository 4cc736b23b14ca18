// Runs on every page, so that the badge and the notices also work where there is no inbox.
import { keepChatInUrl } from './back-button.js'
import { showNotices } from './notices.js'
import { createIndexedDbStorage } from './wukong/indexeddb.js'
import { WukongClient } from './wukong/wukong-client.js'

const { url, uid, csrf, chatUrl, tokenUrl, profilesUrl } = document.body.dataset
const storage = createIndexedDbStorage()

// A login in another tab replaces the CSRF token that Django has rendered, so requests and forms use the cookie's.
const readCsrf = () => document.cookie.match(/(?:^|; )csrftoken=(\w+)/)?.[1] ?? csrf
addEventListener('submit', ({ target: form }) => {
  if (form.csrfmiddlewaretoken) form.csrfmiddlewaretoken.value = readCsrf()
})

async function post(path, fields) {
  const headers = { 'X-CSRFToken': readCsrf() }
  const response = await fetch(path, { method: 'POST', headers, body: new URLSearchParams(fields) })
  // With the status 401, the client stops. After an outage, it retries.
  if (!response.ok) throw Object.assign(new Error(`${path} failed`), { status: response.status })
  return response.json()
}

const token = async () => (await post(tokenUrl)).token
const profiles = (ids, type) => post(profilesUrl, [['type', type], ...ids.map((id) => ['id', id])])

// The first page after a logout or an expired session removes the previous user's chats and drafts, in all tabs.
async function forgetPreviousUser() {
  const previous = localStorage.getItem('chat-uid')
  if (previous && previous !== uid) await new WukongClient({ url, uid: previous, storage }).logout()
  localStorage.setItem('chat-uid', uid)
}

function showUnread(client) {
  const badge = document.querySelector('#unread')
  const { title } = document
  client.subscribe(() => {
    badge.hidden = !client.unread
    badge.textContent = client.unread > 99 ? '99+' : client.unread
    document.title = client.unread ? `(${client.unread}) ${title}` : title
  })
}

await forgetPreviousUser()
if (uid) {
  const client = new WukongClient({ url, uid, token, profiles, storage, keepFailed: true })
  // The client stops when the login has ended. Django then redirects to the login page.
  client.on('state', ({ state }) => state === 'stopped' && location.reload())
  client.start()
  showUnread(client)
  showNotices({ client, profiles, chatUrl, button: document.querySelector('#notify') })

  const inbox = document.querySelector('wukong-inbox')
  if (inbox) {
    inbox.client = client
    inbox.texts = { 'error.100': "Don't post passwords in the chat." } // the reason code of hooks.py
    keepChatInUrl(inbox)
  }
}
