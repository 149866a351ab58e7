// The contents of tooltips, and the details of the selected pod.
"use strict";

const MAX_LISTED_EVENTS = 6;
const QUANTITY = /((?<!\S)(?:[≈<] )?\d[\d,.]*(?:[dhms](?: [\d.]+[hms])*| (?:%|cores?|GPUs?|[KMGT]iB))?(?![\w-]))/;

// Shows the tooltip again for the last position of the pointer. It is null while the pointer is over no plot.
let refreshTooltip = null;

function heading(text) {
  return element("h3", "", text);
}

function note(text) {
  return element("p", "faint", text);
}

/** Return the parts of a text, so that a line does not break within a duration, or between a number and its unit. */
function unbroken(text) {
  if (typeof text !== "string") return [text];
  return text.split(QUANTITY).map((part, position) => (position % 2 ? element("span", "quantity", part) : part));
}

/** Return a list of [name, value] pairs, without those whose value is empty. */
function facts(pairs) {
  const cells = pairs
    .filter(([, value]) => value)
    .flatMap(([name, value]) => [element("dt", "", name), element("dd", "", ...unbroken(value))]);
  return element("dl", "", ...cells);
}

/** Show the elements that `describe` returns for the point under the pointer. */
function attachTooltip(container, describe) {
  const tooltip = byId("tooltip");
  const show = (event) => {
    const content = event.buttons ? [] : describe(pointIn(container, event));
    tooltip.replaceChildren(...content);
    tooltip.hidden = content.length === 0;
    const beside = (pointer, size, limit) => (pointer + 14 + size < limit ? pointer + 14 : pointer - 14 - size);
    tooltip.style.left = `${Math.max(beside(event.clientX, tooltip.offsetWidth, innerWidth), 0)}px`;
    tooltip.style.top = `${Math.max(beside(event.clientY, tooltip.offsetHeight, innerHeight), 0)}px`;
  };
  container.addEventListener("pointermove", (event) => {
    refreshTooltip = () => show(event);
    refreshTooltip();
  });
  container.addEventListener("pointerleave", () => {
    refreshTooltip = null;
    tooltip.hidden = true;
  });
}

function intervalText(view, table, row) {
  return `${view.axis.position(table.start[row])} to ${view.axis.position(table.end[row])}`;
}

function podFacts(view, { pods }, pod) {
  const requests = view.resources.map((resource, position) => {
    const amount = pods.requests[position][pod];
    return [resource.name, amount > 0 && !resource.countsPods ? formatAmount(amount, resource) : ""];
  });
  return [
    ["Workload", pods.workload[pod]],
    ["Workflow", pods.workflow[pod]],
    ["Job", pods.job[pod]],
    ["Namespace", pods.namespace[pod]],
    ["Tenant", pods.tenant[pod] === pods.namespace[pod] ? "" : pods.tenant[pod]],
    ...requests,
    ["Total wait", view.hasTime ? formatDuration(totalWait(pods, pod)) : ""],
    ["Of which start delay", pods.delay?.[pod] ? formatDuration(pods.delay[pod]) : ""],
  ];
}

/** Return how long a pod waited on its node, and for what. */
function delayText({ start, end, awaited, aborted }, row) {
  return `${formatDuration(end[row] - start[row])} for ${awaited[row]}${aborted[row] ? ", until its node went down" : ""}`;
}

function delayDetails(view, variant, row) {
  const { delays, pods, nodes } = variant;
  return [
    heading(pods.name[delays.pod[row]]),
    element("p", "", `${view.axis.position(delays.start[row])}: waited ${delayText(delays, row)}`),
    facts([["Node", nodes.name[delays.node[row]]], ...podFacts(view, variant, delays.pod[row])]),
  ];
}

function stayDetails(view, variant, stay) {
  const { stays, pods, nodes } = variant;
  const pod = stays.pod[stay];
  const pairs = new Map(podFacts(view, variant, pod));
  // A resize gives a stay other requests than the pod's last ones.
  view.resources.forEach((resource, position) => {
    if (pairs.get(resource.name)) pairs.set(resource.name, formatAmount(variant.requests[position][stay], resource));
  });
  pairs.set("Node", nodes.name[stays.node[stay]]);
  pairs.set("Bound", intervalText(view, stays, stay));
  pairs.set("Duration", view.hasTime ? formatDuration(stays.end[stay] - stays.start[stay]) : "");
  pairs.set("Start delay", variant.delaysOfStay(stay).map((row) => delayText(variant.delays, row)).join("; "));
  pairs.set("Outcome", stays.ended_by[stay]);
  return [heading(pods.name[pod]), facts([...pairs])];
}

function waitText(view, { waits, end }, row) {
  if (!view.hasTime) return "unschedulable";
  const text = `pending for ${formatDuration(waits.end[row] - waits.start[row])}`;
  return waits.end[row] < end ? text : `${text}, until the run ended`;
}

/** Return the result of `causeShares` as pairs for `facts`. */
function shareFacts({ causes }, shares) {
  const prefix = causes.samples > 0 ? "≈ " : "";
  const text = (share) => (share < 0.01 ? "< 1 %" : `${prefix}${formatPercent(share)}`);
  return shares.map(({ cause, share }) => [causeEntry(cause), text(share)]);
}

function waitDetails(view, variant, wait, at) {
  const { waits, pods } = variant;
  const pod = waits.pod[wait];
  const periods = variant.periodsOf(wait);
  const period = periods.findLast(({ start }) => start <= at) ?? periods[0];
  const label = variant.causes.samples > 0 ? "Cause (sampled)" : "Cause";
  return [
    heading(pods.name[pod]),
    element("p", "", `${view.axis.position(waits.start[wait])}: ${waitText(view, variant, wait)}`),
    facts([[label, period ? causeEntry(view.causes.get(period.cause)) : ""], ...podFacts(view, variant, pod)]),
  ];
}

/** Return the evidence for one of the longest waits as a list of fields, and its full text folded. */
function evidenceDetails(longest, row) {
  const text = note(longest.detail[row]);
  // A run that an earlier release saved has only the text.
  if (longest.evidence[row].length === 0) return [text];
  const fields = facts(longest.evidence[row]);
  fields.className = "evidence";
  return [fields, element("details", "", element("summary", "faint", "Full text"), text)];
}

/** Return why a pod waited: the evidence if its wait is among the longest, or else the causes that were found. */
function podCauses(view, variant, pod) {
  const { longest, samples } = variant.causes;
  const row = variant.longestRowOf(pod);
  if (row >= 0) {
    const label = variant.pods.delay?.[pod] ? "Main cause while pending: " : "Main cause: ";
    const cause = element("p", "", label, causeEntry(view.causes.get(longest.cause[row])));
    return [cause, ...evidenceDetails(longest, row)];
  }
  if (!view.hasTime || variant.waitsOfPod[pod].length === 0) return [];
  const names = new Set(variant.waitsOfPod[pod].flatMap((wait) => variant.periodsOf(wait)).map(({ cause }) => cause));
  if (names.size === 0) return [note("The cause of this wait was not checked.")];
  const prefix = samples > 0 ? "Cause at a sampled moment: " : "Cause: ";
  return [...names].map((name) => {
    const cause = view.causes.get(name);
    return element("p", "", prefix, causeEntry(cause), cause.meaning ? ` (${cause.meaning})` : "");
  });
}

/** Return the binding of a stay, its start delays, any eviction that it outlasted, and its end. */
function stayHistory(variant, stay) {
  const { stays, delays, events, eventsOfNode, staysOfPod, pods, nodes } = variant;
  const { start, end } = intervalOf(stays, stay);
  const pod = stays.pod[stay];
  // An eviction at the start of a later stay ended the previous one.
  const isWithin = (at) => at < end && (at > start || (at === start && stay === staysOfPod[pod][0]));
  const isEviction = (row) => events.evicted[row] === pods.name[pod] && isWithin(events.at[row]);
  const eviction = eventsOfNode[stays.node[stay]].find(isEviction);
  const lines = [{ at: start, text: `bound to ${nodes.name[stays.node[stay]]}` }];
  for (const row of variant.delaysOfStay(stay)) lines.push({ at: delays.start[row], text: `waited ${delayText(delays, row)}` });
  if (eviction !== undefined) lines.push({ at: events.at[eviction], text: events.text[eviction] });
  if (stays.ended_by[stay] === "running") return lines;
  return [...lines, { at: end, text: eviction === undefined ? stays.ended_by[stay] : "left the node" }];
}

/** Return a pod's waits and stays in time order, followed by its attributes. */
function podDetails(view, variant, pod) {
  const { stays, waits, pods } = variant;
  // A wait begins when a stay ends, so whole intervals are sorted, by their middle.
  const span = (table, row, lines) => ({ middle: (table.start[row] + table.end[row]) / 2, lines });
  const waitHistory = (row) => [{ at: waits.start[row], text: waitText(view, variant, row) }];
  const spans = [
    ...variant.waitsOfPod[pod].map((row) => span(waits, row, waitHistory(row))),
    ...variant.staysOfPod[pod].map((row) => span(stays, row, stayHistory(variant, row))),
  ];
  const history = spans.sort((first, second) => first.middle - second.middle).flatMap(({ lines }) => lines);
  const line = ({ at, text }) => element("p", "", element("span", "faint", `${view.axis.position(at)}: `), ...unbroken(text));
  return [
    heading(pods.name[pod]),
    ...history.map(line),
    ...podCauses(view, variant, pod),
    facts(podFacts(view, variant, pod)),
  ];
}

function conditionDetails(view, variant, node, at) {
  const { conditions } = variant;
  const rows = variant.conditionsAt(node, at);
  return rows.map((row) => element("p", "", `${conditions.text[row]}, ${intervalText(view, conditions, row)}`));
}

function nodeDetails(view, variant, node, at) {
  const { nodes } = variant;
  const loads = view.resources.map((resource, position) => {
    const { requested, capacity } = variant.load([node], position, at);
    const text = `${formatNumber(requested / resource.divisor)} of ${formatAmount(capacity, resource)}`;
    return [resource.name, capacity > 0 ? text : ""];
  });
  return [
    heading(`${nodes.name[node]} at ${view.axis.position(at)}`),
    facts([
      ["Zone", nodes.zone[node]],
      ["Node group", nodes.group[node]],
      ["In the cluster", view.hasTime ? intervalText(view, nodes, node) : ""],
      ...loads,
    ]),
    ...conditionDetails(view, variant, node, at),
  ];
}

function eventDetails(view, { events, nodes }, rows) {
  const lines = rows.slice(0, MAX_LISTED_EVENTS).map((row) => {
    const place = [view.axis.position(events.at[row]), nodes.name[events.node[row]]].filter(Boolean).join(", ");
    return element("p", "", element("span", "faint", `${place}: `), events.text[row]);
  });
  if (rows.length > lines.length) lines.push(note(`and ${formatNumber(rows.length - lines.length)} more`));
  return lines;
}
