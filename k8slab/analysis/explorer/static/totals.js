// Sums over a range of the horizontal axis.
"use strict";

function sum(values) {
  return values.reduce((total, value) => total + value, 0);
}

/** Return the length of the part of a row's interval that lies in a range. */
function lengthWithin(table, row, range) {
  return Math.max(Math.min(table.end[row], range.end) - Math.max(table.start[row], range.start), 0);
}

/** Return the integral of a step function over a range. */
function integral(steps, { start, end }) {
  let total = 0;
  for (let step = Math.max(countUpTo(steps.at, start) - 1, 0); steps.at[step] < end; step++) {
    total += steps.value[step] * (Math.min(steps.at[step + 1] ?? end, end) - Math.max(steps.at[step], start));
  }
  return total;
}

/** Return the integral of the requests on a node over a range. */
function requestedWithin(variant, node, resource, range) {
  const { nodes, stays, staysOfNode, requests, unattributed } = variant;
  let total = unattributed[resource][node] * lengthWithin(nodes, node, range);
  for (const stay of staysOfNode[node]) total += requests[resource][stay] * lengthWithin(stays, stay, range);
  return total;
}

/** Return each cause of the waiting in a range, with its `share`, in the order of the legend. */
function causeShares(view, variant, range) {
  const { pending } = variant.causes;
  const parts = [...view.causes.values(), view.unchecked]
    .map((cause) => ({ cause, wait: pending[cause.name] ? integral(pending[cause.name], range) : 0 }))
    .filter(({ wait }) => wait > 0);
  const total = sum(parts.map(({ wait }) => wait));
  if (total === 0) return [{ cause: view.unchecked, share: 1 }];
  return parts.map(({ cause, wait }) => ({ cause, share: wait / total }));
}

/** Return the totals of a run over a range. Times are in seconds, and `cost` is null without prices. */
function rangeTotals(variant, resource, range) {
  const { nodes, stays, delays, capacity, pending, costPerHour } = variant;
  const rows = [...nodes.name.keys()];
  const present = rows.map((node) => lengthWithin(nodes, node, range));
  return {
    nodeTime: sum(present),
    capacity: sum(rows.map((node) => capacity[resource][node] * present[node])),
    requested: sum(rows.map((node) => requestedWithin(variant, node, resource, range))),
    cost: costPerHour ? integral(costPerHour, range) / HOUR_SECONDS : null,
    podTime: sum(stays.pod.map((_, stay) => lengthWithin(stays, stay, range))),
    wait: integral(pending, range),
    delay: sum(delays.pod.map((_, row) => lengthWithin(delays, row, range))),
  };
}
