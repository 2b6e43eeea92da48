// Line icons on a grid of 20 by 20.

import { h } from './dom.js'

const RING = 'M10 2.5a7.5 7.5 0 1 0 .01 0z'
const PATHS = {
  overview: 'M2 11h3.5L8 4l4 12 2.5-5H18',
  brokers: 'M3 3h14v6H3zM3 11h14v6H3zM6 6h1M6 14h1',
  clients: 'M5 5h10v10H5zM8 2v3M12 2v3M8 15v3M12 15v3M2 8h3M2 12h3M15 8h3M15 12h3',
  topics: 'M8 3 6 17M14 3l-2 14M3.5 7.5H17M3 12.5h13.5',
  sessions: 'M3 11l2-7h10l2 7v5H3zM3 11h4l1 2h4l1-2h4',
  groups: 'M2 10h16M6 10c4 0 3-6 7-6h5M6 10c4 0 3 6 7 6h5',
  streams: 'M3 5h10M16 5h1M3 10h1M7 10h10M3 15h7M13 15h4',
  bridges: 'M3 6h14l-3-3M17 14H3l3 3',
  why: `${RING}M8 8a2 2 0 1 1 3 1.7q-1 .5-1 1.5M10 14v.01`,
  traces: `${RING}M10 7.5a2.5 2.5 0 1 0 .01 0z`,
  bans: `${RING}M5 5l10 10`,
  tenants: 'M3 3h5.5v5.5H3zM11.5 3H17v5.5h-5.5zM3 11.5h5.5V17H3zM11.5 11.5H17V17h-5.5z',
  users: 'M10 3a3.2 3.2 0 1 0 .01 0zM3.5 17a6.5 5 0 0 1 13 0z',
  theme: `${RING}M10 3v14M10 7h6.5M10 10h7M10 13h6.5`,
  exit: 'M8 3H4v14h4M8 10h9l-3-3M17 10l-3 3',
  good: 'M4.5 10.5 8 14l7.5-8',
  bad: 'M5.5 5.5l9 9M14.5 5.5l-9 9',
  warn: 'M10 4.5V11M10 15v.01',
  neutral: 'M6 10h8',
  expand: 'M8 5l5 5-5 5'
}

/** @typedef {keyof typeof PATHS} IconName */

/** @param {IconName} name */
export const icon = (name) => h('svg.icon', { viewBox: '0 0 20 20', 'aria-hidden': 'true' }, h('path', { d: PATHS[name] }))
