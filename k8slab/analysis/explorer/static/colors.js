// The light and dark themes, and the colors of pods.
"use strict";

// All are light enough for dark labels, on either background.
const PALETTE = [
  "#64a5ee", "#f5a352", "#62c492", "#b692ea", "#ee8aa8", "#55c6d6", "#dcc655", "#c49a7c", "#a3c964", "#8f9be8",
];
const LABEL_COLOR = "#11161c";
const NO_POD_COLOR = "#9aa3ae";
// The colors of waits are darker than those of bound pods, and have white labels. The data has those of the causes.
const WAIT_COLOR = "#b85c08";
const UNCHECKED_COLOR = "#737d8a";
const START_DELAY = { name: "start delay", meaning: "its node lacked an image, a file or a container", color: "#47698a" };
const WAIT_LABEL_COLOR = "#ffffff";
const WAIT_CLASSES = [
  { below: 0.0005, label: "no wait", color: "#a9bfd6" },
  { below: 10, label: "under 10s", color: "#f3e7a8" },
  { below: 60, label: "under 1m", color: "#f8d06b" },
  { below: 600, label: "under 10m", color: "#f8a94f" },
  { below: 3600, label: "under 1h", color: "#f27d4d" },
  { below: 86400, label: "under 1d", color: "#e8566a" },
  { below: Infinity, label: "1d or more", color: "#c45ac4" },
];
// The keys are the values of `Kind` in timeline.py, and the names of colors in style.css.
// `nodes` describes the nodes that have a condition of the kind.
const KINDS = {
  failure: { label: "Failures", marker: "circle", symbol: "●", nodes: "With a fault" },
  drain: { label: "Drains", marker: "diamond", symbol: "◆", nodes: "Cordoned" },
  eviction: { label: "Evictions", marker: "inverted_triangle", symbol: "▼" },
  scaling: { label: "Scaling", marker: "triangle", symbol: "▲", nodes: "Booting" },
};
const THEME_COLORS = ["paper", "lane", "rule", "ink", "faint", "accent", "pending", ...Object.keys(KINDS)];

/** Return the page around this frame, if there is one and it may be read. */
function hostDocument() {
  return window.frameElement?.ownerDocument ?? null;
}

/** Return whether JupyterLab, VS Code or the documentation site is dark, or else the system. */
function prefersDark() {
  const host = hostDocument();
  const { jpThemeLight, vscodeThemeKind } = host?.body.dataset ?? {};
  if (jpThemeLight) return jpThemeLight === "false";
  const name = vscodeThemeKind ?? host?.documentElement.dataset.theme;
  return name ? name.includes("dark") : matchMedia("(prefers-color-scheme: dark)").matches;
}

/** Call `listener` with the colors of the theme, now and whenever the theme changes. */
function watchTheme(listener) {
  const root = document.documentElement;
  const apply = () => {
    root.dataset.theme = prefersDark() ? "dark" : "light";
    const style = getComputedStyle(root);
    listener(Object.fromEntries(THEME_COLORS.map((name) => [name, style.getPropertyValue(`--${name}`).trim()])));
  };
  matchMedia("(prefers-color-scheme: dark)").addEventListener("change", apply);
  const host = hostDocument();
  const attributeFilter = ["data-jp-theme-light", "data-vscode-theme-kind", "data-theme"];
  for (const target of host ? [host.documentElement, host.body] : []) {
    new MutationObserver(apply).observe(target, { attributeFilter });
  }
  apply();
}

/** Color by the time for which a pod did not run: while it was pending, and in its start delays. */
function waitColoring() {
  return {
    legend: WAIT_CLASSES,
    color: (pods, pod) => WAIT_CLASSES.find(({ below }) => totalWait(pods, pod) < below).color,
  };
}

/** Color by a text of each pod. Those with the largest requests get the palette, and the others muted colors. */
function categoryColoring(variants, resource, categoryOf) {
  const areas = new Map();
  for (const { pods, stays, requests, aggregated } of variants) {
    if (aggregated) continue;
    stays.pod.forEach((pod, stay) => {
      const area = requests[resource][stay] * (stays.end[stay] - stays.start[stay]);
      const category = categoryOf(pods, pod);
      if (area > 0) areas.set(category, (areas.get(category) ?? 0) + area);
    });
  }
  const values = [...areas.keys()].sort((first, second) => areas.get(second) - areas.get(first));
  // The order of the names decides among the palette, so that a category keeps its color under another resource.
  values.unshift(...values.splice(0, PALETTE.length).sort(NAME_ORDER));
  const muted = (rank) => `hsl(${(rank * 137) % 360}, 20%, 68%)`;
  const colors = new Map(values.map((value, rank) => [value, PALETTE[rank] ?? muted(rank)]));
  const legend = values.slice(0, PALETTE.length).map((value) => ({ label: value || "none", color: colors.get(value) }));
  if (values.length > PALETTE.length) {
    legend.push({ label: `${formatNumber(values.length - PALETTE.length)} more, in muted colors`, color: muted(9) });
  }
  return { legend, color: (pods, pod) => colors.get(categoryOf(pods, pod)) ?? NO_POD_COLOR };
}

function causeEntry({ name, meaning, color }) {
  const entry = legendEntry({ label: name, color });
  if (meaning) entry.title = `A pod waited because ${meaning}.`;
  return entry;
}

function legendEntry({ label, color }) {
  const swatch = element("span", "swatch");
  swatch.style.background = color;
  return element("span", "", swatch, label);
}
