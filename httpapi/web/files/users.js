// The Users page: the list at #/users, a new user at #/users?new, and one at #/users/NAME.
//
// Admins cannot lock themselves out here. Their own user cannot be removed, lose the admin grant or
// expire earlier, and its old password stays valid for a while after a rotation.

import { get, loginName, nodeTime, send, setCredentials } from './api.js'
import { confirmed } from './confirm.js'
import { h } from './dom.js'
import { dateTime, list } from './format.js'
import {
  button,
  field,
  finishChange,
  form,
  loadView,
  messageBar,
  precheck,
  Refusal,
  runChange,
  select,
  textInput,
} from './forms.js'
import { formatKey, keyFromText, keyFromURL } from './keys.js'
import { nameTable } from './name_table.js'
import { viewState } from './router.js'
import { currentUser, parseGrant } from './session.js'
import { copyButton, loading, titleBar } from './widgets.js'

const crumbs = [['Users', '#/users']]

export function page({ path, query }) {
  if (path[0]) return userPage(keyFromURL(path[0]))
  return query === 'new' ? newUserPage() : userListPage()
}

function userHash(name) {
  return `#/users/${encodeURIComponent(name)}`
}

/** Throws a Refusal for an invalid name, and for one that browsers take for a relative path. */
function userPath(name) {
  if (!/^[\w.@-]+$/.test(name) || name === '.' || name === '..') {
    throw new Refusal('A user name consists of A-Z a-z 0-9 . _ - @, and is not . or ..')
  }
  return `/v1/users/${name}`
}

function isSelf(name) {
  return name === currentUser.name
}

function userListPage() {
  const view = viewState('users', (handover) => loadView({ filter: '', ...handover }, loadUsers))
  const subtitle = currentUser.name
    ? 'The cluster secret always gives access as admin, whether or not that user is listed.'
    : 'This node gives admin permission to requests without a password.'
  return [
    titleBar({
      title: 'Users',
      subtitle,
      actions: h('a', { class: 'button main', href: '#/users?new' }, 'New user'),
    }),
    messageBar(view),
    view.isLoading && loading(),
    view.users && userList(view),
  ]
}

async function loadUsers(view) {
  const { users } = await get('/v1/users')
  view.users = users
}

const columns = [{ title: 'User' }, { title: 'Grants', class: 'fill-width' }, { title: 'Expires' }]

function userList(view) {
  return nameTable(view, {
    noun: 'user',
    caption: 'Users',
    columns,
    items: view.users,
    row: userRow,
  })
}

function userRow({ name, grants, expires }) {
  const tags = grants.map((grant) => h('bdi', { class: 'tag' }, formatKey(keyFromText(grant))))
  return h('tr', { key: name },
    h('th', { scope: 'row', class: 'name-cell' },
      h('a', { href: userHash(name) }, name),
      isSelf(name) && h('span', { class: 'soft' }, ' (you)'),
    ),
    h('td', { class: 'fill-width' }, h('span', { class: 'tags' }, tags.length > 0 ? tags : 'none')),
    h('td', { 'data-label': 'Expires' }, expiryText(expires)),
  )
}

function expiryText(expires) {
  if (!expires) return h('span', { class: 'soft' }, 'never')
  if (Date.parse(expires) <= nodeTime()) return h('span', { class: 'bad' }, 'expired')
  return dateTime(expires)
}

function createView(name) {
  return {
    name,
    stored: null, // the user, as the node has returned it
    inputs: null,
    keep: '1h', // how long the old password remains valid after a rotation
    credentials: null, // the response with a new password, until the user has stored it
    hasUnsavedChanges() {
      return this.credentials !== null || isEdited(this)
    },
    leaveWarning() {
      return this.credentials && 'The new password cannot be shown again.'
    },
  }
}

function setStored(view, user) {
  view.stored = user
  view.inputs = inputsFor(user)
}

function inputsFor(user) {
  return {
    grants: user.grants.map(parseGrant),
    expires: user.expires ? toLocalInput(user.expires) : '',
  }
}

/** A time in the format of a datetime-local input, which is in the browser's time zone. */
function toLocalInput(time) {
  const moment = new Date(time)
  const shifted = new Date(moment.getTime() - moment.getTimezoneOffset() * 60_000)
  return shifted.toISOString().slice(0, 'YYYY-MM-DDTHH:MM'.length)
}

function isEdited({ inputs, stored }) {
  return inputs !== null && JSON.stringify(inputs) !== JSON.stringify(inputsFor(stored))
}

function hasBucket(grant) {
  return hasPrefix(grant) || grant.action === 'manage'
}

function hasPrefix(grant) {
  return grant.action === 'read' || grant.action === 'write'
}

function formatGrant(grant) {
  if (!hasBucket(grant)) return grant.action
  const bucketGrant = `${grant.action} ${grant.bucket.trim()}`
  return hasPrefix(grant) && grant.prefix ? `${bucketGrant}/${grant.prefix}` : bucketGrant
}

/** The body of the POST or PUT. */
function editedUser({ inputs, stored }) {
  const grants = inputs.grants.map(formatGrant)
  // The input has no seconds, so an unchanged one stands for the stored time.
  if (inputs.expires === inputsFor(stored).expires) return { grants, expires: stored.expires }
  if (!inputs.expires) return { grants }
  return { grants, expires: new Date(inputs.expires).toISOString() }
}

function newUserPage() {
  const view = viewState('new user', () => {
    const newView = { ...createView(''), isNew: true }
    setStored(newView, { grants: ['read '] }) // one row, without a bucket yet
    return newView
  })
  return [
    titleBar({ crumbs, title: 'New user' }),
    h('div', { class: 'stack narrow' }, userForm(view, addUser)),
  ]
}

function userPage(name) {
  const view = viewState(
    'user',
    (handover) => loadView({ ...createView(name), ...handover }, loadUser),
  )
  return [
    titleBar({
      crumbs,
      title: formatKey(name),
      subtitle: isSelf(name) && 'You are logged in as this user.',
    }),
    view.isLoading && loading(),
    !view.inputs && messageBar(view),
    h('div', { class: 'stack narrow' },
      view.credentials && credentialsCard(view),
      view.inputs && [userForm(view, saveUser), passwordAndRemovalCard(view)],
    ),
  ]
}

async function loadUser(view) {
  // A user that was just created is known from that response.
  setStored(view, view.credentials ?? (await get(userPath(view.name))))
}

function userForm(view, submit) {
  const { inputs, isNew } = view
  const addGrant = () => inputs.grants.push({ action: 'read', bucket: '', prefix: '' })
  const expiryInput = textInput(inputs, 'expires', {
    type: 'datetime-local',
    max: '9999-12-31T23:59',
  })
  return form(
    view,
    { class: 'card settings', onsubmit: () => submit(view) },
    isNew && field('Name', textInput(view, 'name', { required: true, maxlength: 64 })),
    h('h2', {}, 'Grants'),
    inputs.grants.length === 0 &&
      h('p', { class: 'soft' }, 'Without a grant, this user can do nothing.'),
    inputs.grants.map((_, index) => grantRow(inputs.grants, index)),
    h('p', { class: 'actions' }, button('Add a grant', addGrant)),
    h('div', { class: 'fields' },
      field(
        'Expires',
        expiryInput,
        'In your time zone. Leave it empty for a user that never expires.',
      ),
    ),
    messageBar(view),
    h('p', { class: 'actions' },
      h('button', { class: 'main', disabled: !isNew && !isEdited(view) },
        isNew ? 'Create' : 'Save',
      ),
    ),
  )
}

const actions = [
  ['read', 'Read'],
  ['write', 'Read and write'],
  ['manage', 'Manage'],
  ['observe', 'Observe'],
  ['admin', 'Admin'],
]
const actionHints = {
  observe: 'Sees the state of the cluster, but no values.',
  admin: 'Can do everything.',
}

function grantRow(grants, index) {
  const grant = grants[index]
  const target = hasBucket(grant)
    ? [
        field(
          'Bucket',
          textInput(grant, 'bucket', { required: true, placeholder: 'a name, or * for all' }),
        ),
        hasPrefix(grant)
          ? field('Key prefix', textInput(grant, 'prefix', { placeholder: 'all keys' }))
          : field('Key prefix', h('input', { disabled: true, value: '', placeholder: 'all keys' })),
      ]
    : h('span', { class: 'soft' }, actionHints[grant.action])
  const removeButton = button('×', () => grants.splice(index, 1), {
    class: 'quiet',
    'aria-label': `Remove grant ${index + 1}`,
  })
  return h('div', { class: 'grant', role: 'group', 'aria-label': `Grant ${index + 1}` },
    field('Permission', select(grant, 'action', actions)),
    target,
    removeButton,
  )
}

function credentialsCard(view) {
  const { password, access_key: accessKey } = view.credentials
  const secret = (name, text) => [
    h('dt', {}, name),
    h('dd', {}, h('code', {}, text), copyButton(text)),
  ]
  function dismiss() {
    view.credentials = null
  }
  return h('section', { class: 'card credentials', role: 'status' },
    h('h2', {}, 'Store the new password now. It is shown only once.'),
    h('dl', { class: 'facts' },
      secret('Password', password),
      accessKey && secret('Access key', accessKey),
    ),
    h('p', { class: 'actions' }, button('I have stored it', dismiss, { class: 'main' })),
  )
}

function passwordAndRemovalCard(view) {
  const isOwn = isSelf(view.name)
  const graceEnd = view.stored.old_password_until
  const periods = [
    ['1h', 'Old one valid for 1 hour'],
    ['24h', 'Old one valid for 24 hours'],
    ['7d', 'Old one valid for 7 days'],
  ]
  if (!isOwn) periods.unshift(['0s', 'Revoke the old one now'])
  const passwordText = graceEnd
    ? `The previous one is valid until ${dateTime(graceEnd)}.`
    : 'Passwords are generated, and cannot be shown again.'
  const removalText = isOwn
    ? 'You cannot remove your own user.'
    : 'Its clients are rejected within two seconds.'
  const description = (title, text) =>
    h('div', {}, h('h2', {}, title), h('span', { class: 'soft' }, text))

  return h('section', { class: 'card stack' },
    h('div', { class: 'card-title' },
      description('Password', passwordText),
      h('div', { class: 'actions' },
        select(view, 'keep', periods, { 'aria-label': 'The old password' }),
        button('New password', () => rotatePassword(view), { disabled: view.isBusy }),
      ),
    ),
    h('div', { class: 'card-title' },
      description('Remove the user', removalText),
      button('Remove', () => removeUser(view), { class: 'danger', disabled: view.isBusy || isOwn }),
    ),
  )
}

/** A success message that names the members that have not applied the change yet. */
function successText(text, { unreachable }) {
  return unreachable
    ? `${text} Not yet applied on ${list(unreachable)}, which did not respond.`
    : text
}

function addUser(view) {
  return runChange(view, async () => {
    const user = await send('POST', userPath(view.name), editedUser(view))
    finishChange(view, userHash(user.name), successText(`Created user ${user.name}.`, user), {
      credentials: user,
    })
  })
}

function checkNoLockout(view, edited) {
  if (!isSelf(view.name)) return
  const expiry = (user) => (user.expires ? Date.parse(user.expires) : Infinity)
  if (!edited.grants.includes('admin') || expiry(edited) < expiry(view.stored)) {
    throw new Refusal('Nothing was changed: this would lock you out. Log in as another admin to take away your admin grant, or to make your user expire earlier.')
  }
}

function saveUser(view) {
  return runChange(view, async () => {
    const edited = editedUser(view)
    checkNoLockout(view, edited)

    const current = await precheck(get(userPath(view.name)))
    if (JSON.stringify(inputsFor(current)) !== JSON.stringify(inputsFor(view.stored))) {
      view.stored = current
      const expiry = current.expires ? dateTime(current.expires) : 'never'
      throw new Refusal(`Nothing was changed: this user was changed since you opened it. Its grants are now ${list(current.grants) || 'none'}, and it expires ${expiry}. Save again to replace that.`)
    }
    const user = await send('PUT', userPath(view.name), edited)
    setStored(view, user)
    view.message = { tone: 'good', text: successText('Saved.', user) }
  })
}

function rotatePassword(view) {
  return runChange(view, async () => {
    const effect = view.keep === '0s'
      ? 'Clients with the current password are rejected at once.'
      : `The current password remains valid for ${view.keep}.`
    const graceWarning = view.stored.old_password_until
      ? ' The one before it stops working now.'
      : ''
    const question = `Generate a new password for ${view.name}?`
    if (!(await confirmed({ question, detail: effect + graceWarning, action: 'Generate' }))) return

    const user = await send('PUT', `${userPath(view.name)}/password`, { keep: view.keep })
    if (isSelf(user.name)) setCredentials(loginName(), user.password)
    view.credentials = user
    view.stored.old_password_until = user.old_password_until
    view.message = { tone: 'good', text: successText('The password was changed.', user) }
    scrollTo(0, 0)
  })
}

function removeUser(view) {
  return runChange(view, async () => {
    const detail = 'Its password stops working, and its open connections are closed. Its data is not deleted.'
    if (!(await confirmed({ question: `Remove ${view.name}?`, detail, action: 'Remove' }))) return
    const user = await send('DELETE', userPath(view.name))
    finishChange(view, '#/users', successText(`Removed user ${view.name}.`, user))
  })
}
