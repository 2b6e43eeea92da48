// Lists the users. Creates, changes, deletes and imports stored users.
import { ApiError, get, request, segment } from '../api/http.js'
import { href } from '../location.js'
import { actionButton, showDialog } from '../ui/dialog.js'
import { h } from '../ui/dom.js'
import { count, plural, words } from '../ui/format.js'
import { checkbox, field, input, select } from '../ui/forms.js'
import { PagedList } from '../ui/list.js'
import { literal } from '../ui/text.js'
import { ago, badge, empty, heading, notice, table } from '../ui/widgets.js'

/** @import { AclRule, User, UserChange, UserPage } from '../api/documents.js' */

const EXAMPLE = '[{"allow": ["publish"], "topics": ["devices/pump-7/#"]}]'
const SHOWN_RULES = 3

const passwordField = () => field('Password', input('password', { type: 'password', autocomplete: 'new-password', placeholder: 'Leave empty to generate one' }))

/** @param {AclRule[]} [rules] */
const rulesField = (rules) => [
  field('Rules as JSON (optional)', h('textarea', { name: 'rules', rows: 7, spellcheck: 'false', placeholder: EXAMPLE, value: rules && JSON.stringify(rules, undefined, 2) })),
  h('p.note', {}, 'With rules, the user can do only what they or the ACL files allow. Without rules, only the ACL of the broker applies.')
]

/** @param {string} text */
function parseRules (text) {
  if (!text.trim()) return undefined
  const rules = JSON.parse(text)
  if (!Array.isArray(rules)) throw new ApiError(400, 'The rules must be a JSON array')
  return rules
}

/** @param {UserChange} change */
function showPassword (change) {
  if (change.password) {
    showDialog('Generated password', [
      h('p', {}, 'Copy the password of ', literal(change.name), ' now. It cannot be shown again.'),
      field('Password', input('generated', { value: change.password, readonly: true }))
    ])
  }
  return change
}

const createButton = () => actionButton({
  label: 'Add user',
  title: 'Add a stored user',
  body: [field('Username', input('name', { required: true })), passwordField(), rulesField()],
  run: ({ name, password, rules }) => request('POST', 'users', { name, password: password || undefined, rules: parseRules(rules) }).then(showPassword),
  done: 'User added'
})

/** @param {string} text */
const parsePasswordFile = (text) => text.split('\n').flatMap((line, index) => {
  if (/^\s*(#|$)/.test(line)) return []
  const colon = line.lastIndexOf(':')
  if (colon < 0) throw new ApiError(400, `Line ${index + 1}: expected USER:HASH`)
  return [{ name: line.slice(0, colon).trim(), passwordHash: line.slice(colon + 1).trim() }]
})

const importButton = () => actionButton({
  label: 'Import',
  title: 'Import users',
  body: [
    field('Lines of a password file', h('textarea', { name: 'lines', rows: 6, required: true, spellcheck: 'false', placeholder: 'USER:HASH' })),
    h('p.note', {}, 'For more than 1,000 users, run "tidemill users import".'),
    field('If a user exists', select('ifExists', { fail: 'Import nothing', skip: 'Keep the user', replace: 'Replace the user' })),
    rulesField()
  ],
  run: async ({ lines, ifExists, rules }) => {
    const users = parsePasswordFile(lines).map((user) => ({ ...user, rules: parseRules(rules) }))
    const { created, replaced, unchanged, missing } = await request('POST', 'user-imports', { users, ifExists })
    return { missing, note: `${count(created)} created, ${count(replaced)} replaced, ${count(unchanged)} unchanged.` }
  },
  done: 'Users imported'
})

/** @param {User} user */
const actions = ({ name, rules }) => [
  actionButton({
    label: 'Set rules',
    title: 'Replace the rules',
    body: [h('p', {}, 'The rules also apply to the connected clients of ', literal(name), '.'), rulesField(rules)],
    run: ({ rules }) => request('PATCH', `users/${segment(name)}`, { rules: parseRules(rules), removeRules: !rules.trim() }),
    done: 'Rules replaced'
  }), ' ',
  actionButton({
    label: 'Set password',
    title: 'Replace the password',
    body: [h('p', {}, 'The brokers disconnect all clients of ', literal(name), '.'), passwordField()],
    run: ({ password }) => request('PATCH', `users/${segment(name)}`, password ? { password } : { generatePassword: true }).then(showPassword),
    done: 'Password replaced'
  }), ' ',
  actionButton({
    label: 'Delete',
    title: 'Delete this user?',
    body: [
      h('p', {}, 'The brokers disconnect all clients of ', literal(name), ', and delete their sessions.'),
      checkbox('Keep the sessions, because the user moves to another source', 'keepSessions'),
      checkbox('Delete the sessions even if another source can have this username', 'deleteSessions')
    ],
    destructive: true,
    run: async ({ keepSessions, deleteSessions }) => {
      if (keepSessions && deleteSessions) throw new Error('Select only one option.')
      return request('DELETE', `users/${segment(name)}${keepSessions || deleteSessions ? `?keepSessions=${Boolean(keepSessions)}` : ''}`)
    },
    done: 'User deleted'
  })
]

/** @param {AclRule[]} rules */
const ruleSummary = (rules) => [
  rules.slice(0, SHOWN_RULES).map(({ allow, deny, topics, name, ...conditions }) => h('p', { title: name },
    `${allow ? 'Allow' : 'Deny'} ${(allow ?? deny)?.join(', ')} `, topics && literal(topics.join(' '), 40), Object.keys(conditions).length > 0 && ' (with conditions)')),
  (rules.length === 0 || rules.length > SHOWN_RULES) && h('p.muted', {}, plural(rules.length, 'rule'))
]

/** @param {AbortSignal} closed */
export function usersPage (closed) {
  /** @type {PagedList<UserPage>} */
  const list = new PagedList(closed, ['prefix'], (query) => get('users', query))
  return () => {
    const stored = list.poll.value?.stored
    return [
      heading('Users', stored === undefined ? 'Users with a password.' : plural(stored, 'stored user'), stored !== undefined && [importButton(), createButton()]),
      list.poll.value && stored === undefined && notice('neutral', 'Stored users are disabled.', 'To add users here, set auth.storedUsers to true.'),
      list.view(list.search('prefix', 'Username starts with'), ({ users }) => table(users, ({ name, source }) => `${source} ${name}`, {
        User: ({ name }) => h('a', { href: href('clients', { search: name }), title: 'Search the clients of this user' }, literal(name, 40)),
        Source: ({ source, file }) => h('span', { title: file }, badge(words(source))),
        Rules: ({ rules }) => rules && ruleSummary(rules),
        Changed: ({ changeTime }) => ago(changeTime),
        '>Actions': (user) => user.source === 'stored' ? actions(user) : h('span.muted', {}, 'Read-only')
      }, empty('No users found', 'Users of tokens, certificates, LDAP and HTTP services are not listed.')))
    ]
  }
}
