// The light or dark theme. It follows the system until the user selects the other one.

const KEY = 'tidemill.theme'

export function applyTheme () {
  document.documentElement.dataset.theme = localStorage.getItem(KEY) ?? 'system'
}

export function toggleTheme () {
  const opposite = matchMedia('(prefers-color-scheme: dark)').matches ? 'light' : 'dark'
  if (localStorage.getItem(KEY) === opposite) localStorage.removeItem(KEY)
  else localStorage.setItem(KEY, opposite)
  applyTheme()
}
