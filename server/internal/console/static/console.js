// Draws the charts from JSON embedded in the page, and refreshes the page.
"use strict";

let charts = [];
const dark = matchMedia("(prefers-color-scheme: dark)");
const color = (name) => getComputedStyle(document.documentElement).getPropertyValue("--" + name).trim();
// All times are in UTC, like those that the server renders.
const formatTime = (seconds) => new Date(seconds * 1000).toISOString().slice(11, 16);
const chartHeight = 150;

function formatNumber(n) {
  if (n == null) return "–";
  return n.toLocaleString("en", { maximumFractionDigits: n < 10 ? 2 : 0 });
}

// latestValue formats the current value of a series. The newest sample of a node may not have
// arrived yet, so the one before it counts as current too.
const latestValue = (s) => (s.silent ? "unknown" : formatNumber(s.values.at(-1) ?? s.values.at(-2)));

// drawChart renders the chart of a figure element.
function drawChart(figure) {
  const chart = JSON.parse(figure.querySelector("script").textContent);
  const plot = figure.querySelector(".plot");

  const axis = { stroke: color("faint"), grid: { stroke: color("line"), width: 1 }, ticks: { show: false }, font: "11px system-ui, sans-serif" };
  const lines = chart.series.map((s) => ({
    label: s.name, stroke: color("c" + s.color), width: 2,
    // A sample without neighbors has no line, so it is drawn as a point.
    points: { show: false, size: 4, fill: color("c" + s.color), filter: () => [...s.values.keys()].filter((i) => s.values[i] != null && s.values[i - 1] == null && s.values[i + 1] == null) },
    value: (_, v, __, i) => (i == null ? latestValue(s) : formatNumber(v)),
  }));

  const options = {
    width: plot.clientWidth, height: chartHeight, padding: [8, 16, 0, 0],
    cursor: { points: { size: 6 } },
    legend: { markers: { width: 0, fill: (_, i) => (i > 0 ? lines[i - 1].stroke : null) } },
    scales: { x: { range: () => [Math.min(chart.times[0], chart.times.at(-1) - 300), chart.times.at(-1)] }, y: { range: (_, low, high) => [0, high > 0 ? high * 1.1 : 1] } },
    series: [{}, ...lines],
    axes: [
      { ...axis, incrs: [60, 120, 300, 600, 900], values: (_, ticks) => ticks.map(formatTime), size: 28 },
      { ...axis, values: (_, ticks) => ticks.map(formatNumber), size: 52, space: 24 },
    ],
  };

  plot.replaceChildren();
  const u = new uPlot(options, [chart.times, ...chart.series.map((s) => s.values)], plot);
  u.root.setAttribute("role", "img");
  u.root.setAttribute("aria-label", describe(chart));
  charts.push({ u, plot });
}

// describe summarizes the latest values for screen readers.
function describe(chart) {
  const last = chart.series.map((s) => s.name + " " + latestValue(s));
  return chart.title + ", now: " + last.join(", ");
}

function draw() {
  for (const { u } of charts) u.destroy();
  charts = [];
  document.querySelectorAll(".chart").forEach(drawChart);
}

// refreshTimeout is longer than the server's own limit for a page. It detects a node that hangs.
const refreshTimeout = 10_000;
let refreshing = false;

// refresh reloads the content. If that fails, it marks the content as outdated.
async function refresh() {
  if (document.hidden || refreshing) return;
  refreshing = true;
  try {
    const response = await fetch(location.href, { signal: AbortSignal.timeout(refreshTimeout) });
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    if (!page.getElementById("main")) throw new Error("the response is not a console page");
    if (getSelection().isCollapsed) replaceContent(page); // Otherwise the user is copying text.
  } catch {
    document.getElementById("stale").hidden = false;
    for (const state of document.querySelectorAll(".state")) {
      state.className = "tag state warn";
      state.textContent = "unknown";
    }
  } finally {
    refreshing = false;
  }
}

// replaceContent shows the content of another page, and keeps the focus, the scroll positions and
// the expanded lists.
function replaceContent(page) {
  const main = document.getElementById("main");
  const all = (selector) => [...main.querySelectorAll(selector)], controls = "a, summary, [tabindex]";
  const focused = all(controls).indexOf(document.activeElement);
  const scrolled = all(".scroll").map((s) => s.scrollLeft), expanded = all("details[open]").map((d) => d.id);
  main.replaceChildren(...page.getElementById("main").childNodes);
  all(".scroll").forEach((s, i) => (s.scrollLeft = scrolled[i] || 0));
  all("details").forEach((d) => (d.open = expanded.includes(d.id)));
  all(controls)[focused]?.focus({ preventScroll: true });
  document.getElementById("now").replaceWith(page.getElementById("now"));
  document.getElementById("stale").hidden = true;
  draw();
}

function enableAutoRefresh(button, seconds) {
  button.hidden = false;
  let timer = setInterval(refresh, seconds * 1000);
  document.addEventListener("visibilitychange", () => button.getAttribute("aria-pressed") === "true" && refresh());
  button.addEventListener("click", () => {
    const on = button.getAttribute("aria-pressed") !== "true";
    button.setAttribute("aria-pressed", String(on));
    button.textContent = on ? "Live" : "Paused";
    clearInterval(timer);
    if (on) {
      refresh();
      timer = setInterval(refresh, seconds * 1000);
    }
  });
}

draw();
dark.addEventListener("change", draw);
addEventListener("resize", () => {
  for (const { u, plot } of charts) u.setSize({ width: plot.clientWidth, height: chartHeight });
});
const button = document.getElementById("live");
if (button) enableAutoRefresh(button, Number(document.body.dataset.refresh));
