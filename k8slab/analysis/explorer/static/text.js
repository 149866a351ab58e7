// Numbers and times as text, and DOM elements. Users' names enter the page only through `element`, as text nodes.
"use strict";

const HOUR_SECONDS = 3600;
const DURATION_UNITS = [["d", 86400], ["h", HOUR_SECONDS], ["m", 60], ["s", 1]];
const NUMBER_FORMAT = new Intl.NumberFormat("en-US", { maximumFractionDigits: 2 });
const SMALL_NUMBER_FORMAT = new Intl.NumberFormat("en-US", { maximumSignificantDigits: 3 });

function element(tag, className, ...children) {
  const result = document.createElement(tag);
  result.className = className;
  result.append(...children);
  return result;
}

function byId(id) {
  return document.getElementById(id);
}

function clamp(value, low, high) {
  return Math.max(low, Math.min(high, value));
}

function formatNumber(value) {
  return (Math.abs(value) < 1 ? SMALL_NUMBER_FORMAT : NUMBER_FORMAT).format(value);
}

/** Format a number, without decimals from 10 on. */
function formatRounded(value) {
  return formatNumber(value < 10 ? value : Math.round(value));
}

function formatPercent(share) {
  return `${Math.round(100 * share)} %`;
}

function counted(count, noun) {
  return `${formatNumber(count)} ${noun}${count === 1 ? "" : "s"}`;
}

function formatAmount(amount, resource) {
  const value = amount / resource.divisor;
  const unit = value === 1 ? resource.unit.replace(/s$/, "") : resource.unit;
  return `${formatNumber(value)} ${unit}`.trim();
}

/** Format seconds, rounded to `resolution`. Units between the first and the last are kept, as in "2h 0m 38s". */
function formatDuration(seconds, resolution = seconds < 60 ? 0.001 : 1) {
  let rest = Math.round((Math.round(seconds / resolution) * resolution) * 1000);
  const parts = [];
  for (const [unit, size] of DURATION_UNITS) {
    const count = size === 1 ? rest / 1000 : Math.floor(rest / (1000 * size));
    if (count > 0 || (parts.length > 0 && rest > 0)) parts.push(`${count}${unit}`);
    rest = size === 1 ? 0 : rest % (1000 * size);
  }
  return parts.join(" ") || "0s";
}

/** Format seconds with their two largest units. */
function briefDuration(seconds, resolution) {
  return formatDuration(seconds, resolution).split(" ", 2).join(" ");
}

function decimalSteps(first, last) {
  const steps = [];
  for (let power = first; power <= last; power++) steps.push(...[1, 2, 5].map((digit) => digit * 10 ** power));
  return steps;
}

/** The words and tick distances of each kind of horizontal axis. */
const AXES = {
  time: {
    pending: "Pending pods",
    waits: "Waits",
    nodes: "Ready nodes",
    smallestSpan: 0.05,
    steps: [
      ...decimalSteps(-3, 0), 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 10800, 21600, 43200,
      ...decimalSteps(0, 4).map((days) => days * 86400),
    ],
    tick: (at) => formatDuration(at, 0.001),
    position: (at) => formatDuration(at),
  },
  arrivals: {
    pending: "Unschedulable",
    waits: "Without a node",
    nodes: "Nodes in use",
    smallestSpan: 1,
    steps: decimalSteps(0, 9),
    tick: (at) => formatNumber(at),
    position: (at) => `arrival ${formatNumber(Math.floor(at))}`,
  },
};
