// The health of the cluster, with its nodes and edges, as the node that serves the console sees it.

import { get } from '../lib/api.js';
import { h } from '../lib/dom.js';
import * as format from '../lib/format.js';
import { Pager } from '../ui/pager.js';
import { badge, bar, card, code, empty, facts, muted, notice, pageHeader, stat, stats, table, time } from '../ui/parts.js';

/** @import { Edge, Page, Status } from '../lib/types.js' */
/** @import { Tone } from '../ui/parts.js' */

const DISK_FREE_MIN = 0.1;

/**
 * True for a voter without slots. The leader takes the slots from a node that does not respond.
 * @type {(status: Status, node: number) => boolean}
 */
const isIdle = (status, node) => status.voters.includes(node) && !status.drained.includes(node) && !status.slots[node];

/**
 * @param {Status} status
 * @returns {{ summary: string, tone: Tone, problems: string[] }}
 */
export function health(status) {
  if (status.leader === null || status.confirmed_age_ms === null) {
    return { summary: 'No leader', tone: 'bad', problems: ['This node cannot reach a leader, so its data may be old and changes fail.'] };
  }
  const { free_bytes: free, total_bytes: total } = status.disk;
  const problems = [
    ...status.voters.filter((node) => isIdle(status, node)).map((node) => `Node ${node} serves no slots. It may be down or still starting.`),
    status.unowned > 0 && `No node serves ${format.count(status.unowned, 'slot')}.`,
    free !== null && total !== null && free < total * DISK_FREE_MIN && `This node has only ${format.bytes(free)} of free disk space.`,
    ...Object.entries(status.alarms).map(([name, count]) =>
      count > 0 && `This node has raised the alarm “${name}” ${format.count(count, 'time')} since it started. Its log has the details.`),
  ].filter((problem) => problem !== false);
  return problems.length > 0 ? { summary: 'Check', tone: 'warn', problems } : { summary: 'Healthy', tone: 'good', problems };
}

/** @type {Page} */
export function clusterPage(refresh) {
  const pager = new Pager(refresh);
  return async () => {
    const [status, edges] = await Promise.all([/** @type {Promise<Status>} */ (get('/status')), pager.load('/edges', 'edges')]);
    const { summary, tone, problems } = health(status);
    const { free_bytes: free, total_bytes: total } = status.disk;
    return [
      pageHeader({ title: 'Cluster', about: `Cluster ${status.cluster}, as node ${status.node} sees it.` }),
      problems.length > 0 && notice(tone, problems.join('\n')),
      stats(
        stat('Health', summary, status.leader === null ? 'An election is needed' : `Node ${status.leader} leads in term ${status.term}`, tone),
        stat('Nodes', status.members.length, format.count(status.voters.length, 'voter')),
        stat('Connected edges', status.edges_connected, format.count(status.sessions.open, 'open session')),
        stat('Free disk space', free === null ? 'Unknown' : format.bytes(free), total !== null && `of ${format.bytes(total)} on this node`)),
      h('div.columns', {},
        h('div.stack', {}, nodes(status), card({ title: 'Edges' }, edgeTable(edges.rows), edges.buttons)),
        card({ title: 'This node' }, facts([
          ['Role', format.label(status.role)],
          ['Log position', `${format.number(status.applied)} of ${format.number(status.last_index)} applied`],
          ['Catalog revision', code(status.revision)],
          ['Cluster version', `${status.cluster_version} (supports ${status.supported_cluster_version})`],
          ['Accounts', format.number(status.accounts)],
          ['Ledger time', format.dateTime(status.ledger_time_ms)],
          ['Digest', code(status.digest.slice(0, 16))],
        ]))),
    ];
  };
}

/** @param {Status} status */
function nodes(status) {
  const slots = format.sum(Object.values(status.slots)) + status.unowned;
  /** @param {number} node */
  const state = (node) => {
    if (status.drained.includes(node)) return badge('Drained');
    if (isIdle(status, node)) return badge('No slots', 'warn');
    return status.slots[node] ? badge('Serving', 'good') : badge('Joining', 'info');
  };
  return card({ title: 'Nodes' }, table(status.members, ({ node }) => node, [
    { title: 'Node', cell: ({ node }) => h('span.strong', {}, `Node ${node}`) },
    { title: 'Address', cell: ({ quic }) => code(quic) },
    { title: 'Role', cell: ({ node }) => (node === status.leader ? 'Leader' : status.voters.includes(node) ? 'Follower' : 'Learner') },
    { title: 'State', cell: ({ node }) => state(node) },
    {
      title: 'Slots',
      cell: ({ node }) => h('div.share', {}, format.number(status.slots[node] ?? 0), bar(`Slots of node ${node}`, status.slots[node] ?? 0, slots)),
    },
  ]));
}

/** @param {Edge[]} edges */
function edgeTable(edges) {
  return table(edges, (edge) => edge.session, [
    { title: 'Edge', cell: (edge) => h('span.strong', {}, edge.name) },
    { title: 'State', cell: (edge) => (edge.connected ? badge('Connected', 'good') : badge('Not connected', 'warn')) },
    { title: 'Protocol', cell: (edge) => edge.protocol ?? muted('–') },
    { title: 'Last report', cell: (edge) => (edge.last_report_ms === null ? muted('None yet') : time(edge.last_report_ms)) },
    { title: 'Reports', class: 'number', cell: (edge) => format.number(edge.reports) },
  ], empty('No edges', 'An edge appears here when it first connects.'));
}
