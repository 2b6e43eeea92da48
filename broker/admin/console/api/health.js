// Derives the health issues of the cluster from its overview.

import { words } from '../ui/format.js'
/** @import { Overview } from './documents.js' */

/** The owner of each partition group. During a failover, the highest epoch applies. @param {Overview} overview */
export function groupOwners ({ brokers, partitionGroups }) {
  const claims = brokers.flatMap(({ status }) => status.partitionGroups.map((group) => ({ ...group, member: status.member })))
  claims.sort((a, b) => b.epoch - a.epoch)
  return Array.from({ length: partitionGroups }, (_, number) => claims.find(({ group }) => group === number))
}

/** @param {Overview} overview @returns {{title: string, detail: string, since?: string}[]} */
export function healthIssues (overview) {
  const issues = []
  for (const { broker, reason } of overview.missing) issues.push({ title: `${broker} is missing`, detail: `The broker ${reason}.` })
  const unserved = groupOwners(overview).flatMap((owner, number) => owner?.serving ? [] : [number])
  if (unserved.length) issues.push({ title: 'Partition groups', detail: `No responding broker serves these groups: ${unserved.join(', ')}.` })
  for (const { member, ready, waitingFor, troubles } of overview.brokers.map(({ status }) => status)) {
    if (!ready) issues.push({ title: `${member} is not ready`, detail: `The broker is waiting for ${waitingFor.join(', ')}.` })
    for (const { affected, numbers = [], reason, since } of troubles) {
      issues.push({ title: `${words(affected)} ${numbers.join(', ')} on ${member}`, detail: reason, since })
    }
  }
  return issues
}
