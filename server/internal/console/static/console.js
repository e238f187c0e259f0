// Draws the charts from JSON embedded in the page, and refreshes the page.
"use strict";

let charts = [];
const dark = matchMedia("(prefers-color-scheme: dark)");
const color = (name) => getComputedStyle(document.documentElement).getPropertyValue("--" + name).trim();
// All times are in UTC, like those that the server renders.
const formatTime = (seconds) => new Date(seconds * 1000).toISOString().slice(11, 16);
const chartHeight = 150;
// wholeSteps are the distances between the labels of an axis that has no fractions.
const wholeSteps = [...Array(19).keys()].flatMap((power) => [1, 2, 5].map((n) => n * 10 ** power));

function formatNumber(n) {
  if (n == null) return "–";
  return n.toLocaleString("en", { maximumFractionDigits: n < 10 ? 2 : 0 });
}

// latestValue formats the current value of a series. The newest sample of a node may not have
// arrived yet, so the one before it counts as current too.
const latestValue = (s) => (s.silent ? "unknown" : formatNumber(s.values.at(-1) ?? s.values.at(-2)));

const axisStyle = () => ({ stroke: color("faint"), grid: { stroke: color("line"), width: 1 }, ticks: { show: false }, font: "11px system-ui, sans-serif" });

// drawChart renders the chart of a figure element.
function drawChart(figure) {
  const chart = JSON.parse(figure.querySelector("script").textContent);
  const { options, data, description } = chart.series ? lineChart(chart) : barChart(chart);

  const plot = figure.querySelector(".plot");
  plot.replaceChildren();
  const u = new uPlot({ width: plot.clientWidth, height: chartHeight, padding: [8, 16, 0, 0], ...options }, data, plot);
  u.root.setAttribute("role", "img");
  u.root.setAttribute("aria-label", description);
  charts.push({ u, plot });
}

// hiddenLines holds the lines that the user has turned off, so that they stay off when a chart is drawn again.
const hiddenLines = new Set();

// lineChart has one line for each node.
function lineChart(chart) {
  const lineKey = (s) => chart.title + "\n" + s.name;
  const lines = chart.series.map((s) => ({
    label: s.name, stroke: color("c" + s.color), width: 2, show: !hiddenLines.has(lineKey(s)),
    // A sample without neighbors has no line, so it is drawn as a point.
    points: { show: false, size: 4, fill: color("c" + s.color), filter: () => [...s.values.keys()].filter((i) => s.values[i] != null && s.values[i - 1] == null && s.values[i + 1] == null) },
    value: (_, v, __, i) => (i == null ? latestValue(s) : formatNumber(v)),
  }));

  const options = {
    cursor: { points: { size: 6 } },
    hooks: { setSeries: [(u) => chart.series.forEach((s, i) => (u.series[i + 1].show ? hiddenLines.delete(lineKey(s)) : hiddenLines.add(lineKey(s))))] },
    legend: { markers: { width: 0, fill: (_, i) => (i > 0 ? lines[i - 1].stroke : null) } },
    scales: { x: { range: () => [Math.min(chart.times[0], chart.times.at(-1) - 300), chart.times.at(-1)] }, y: { range: (_, low, high) => [0, high > 0 ? high * 1.1 : 1] } },
    series: [{}, ...lines],
    axes: [
      { ...axisStyle(), incrs: [60, 120, 300, 600, 900], values: (_, ticks) => ticks.map(formatTime), size: 28 },
      { ...axisStyle(), values: (_, ticks) => ticks.map(formatNumber), size: 52, space: 24 },
    ],
  };
  return { options, data: [chart.times, ...chart.series.map((s) => s.values)], description: describe(chart) };
}

// barChart has one bar for each day or longer period. Its x values are the indexes of the bars.
function barChart(chart) {
  const last = chart.values.length - 1;
  const day = 86400;
  const format = { month: "short", day: "numeric", timeZone: "UTC" };
  if (chart.step % day !== 0) Object.assign(format, { hour: "2-digit", minute: "2-digit", hourCycle: "h23" });
  if (chart.step * chart.values.length > 365 * day) format.year = "numeric";
  const axisLabels = format.hour || format.year ? 3 : 5;

  const date = (i) => new Date((chart.start + i * chart.step) * 1000).toLocaleString("en", format);
  const describeBar = (i) => date(i) + ": " + formatNumber(chart.values[i]) + (i === last ? " so far" : "");
  const compact = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });
  const indexes = [...chart.values.keys()];

  const options = {
    padding: [8, axisLabels === 5 ? 20 : 40, 0, 0],
    cursor: { y: false, points: { show: false }, drag: { x: false } },
    legend: { markers: { show: false } },
    scales: { x: { time: false, range: [-0.5, last + 0.5] }, y: { range: (_, low, high) => [Math.min(0, low * 1.1), Math.max(1, high * 1.1)] } },
    series: [{}, { class: "bars", fill: color("c3"), width: 0, paths: uPlot.paths.bars({ size: [0.75, 24] }), points: { show: false }, value: (_, __, ___, i) => describeBar(i ?? last) }],
    axes: [
      { ...axisStyle(), grid: { show: false }, splits: () => indexes.filter((i) => (last - i) % Math.ceil(indexes.length / axisLabels) === 0), values: (_, ticks) => ticks.map(date), size: 28 },
      { ...axisStyle(), incrs: wholeSteps, values: (_, ticks) => ticks.map((n) => compact.format(n)), size: 44, space: 24 },
    ],
  };
  return { options, data: [indexes, chart.values], description: chart.title + ": " + indexes.map(describeBar).join("; ") };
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
  let cause = "This node no longer responds";
  try {
    const response = await fetch(location.href, { headers: { "Liana-Refresh": "1" }, signal: AbortSignal.timeout(refreshTimeout) });
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    cause = `The response was not a console page (HTTP status ${response.status})`;
    if (!page.getElementById("main")) throw new Error(cause);

    replaceContent(page);
    if (document.getElementById("sign-in")) setLive(false); // Each further attempt would be logged as a failure.
  } catch {
    document.getElementById("cause").textContent = cause;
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
  const scrolled = all(".scroll").map((s) => ({ left: s.scrollLeft, top: s.scrollTop }));
  const expanded = all("details[open]").map((d) => d.id);

  main.replaceChildren(...page.getElementById("main").childNodes);
  all(".scroll").forEach((s, i) => s.scrollTo(scrolled[i]));
  all("details").forEach((d) => (d.open = expanded.includes(d.id)));
  all(controls)[focused]?.focus({ preventScroll: true });

  for (const id of ["now", "account"]) document.getElementById(id).replaceWith(page.getElementById(id));
  document.getElementById("stale").hidden = true;
  draw();
}

const liveButton = document.getElementById("live");
const isLive = () => liveButton.getAttribute("aria-pressed") === "true";
let timer;

// setLive turns the automatic refresh on or off.
function setLive(on) {
  liveButton.setAttribute("aria-pressed", String(on));
  liveButton.textContent = on ? "Live" : "Paused";
  clearInterval(timer);
  if (on) timer = setInterval(refresh, Number(document.body.dataset.refresh) * 1000);
}

function enableAutoRefresh() {
  liveButton.hidden = false;
  setLive(!document.getElementById("sign-in"));
  document.addEventListener("visibilitychange", () => isLive() && refresh());
  liveButton.addEventListener("click", () => {
    setLive(!isLive());
    if (isLive()) refresh();
  });
}

draw();
dark.addEventListener("change", draw);
addEventListener("resize", () => {
  for (const { u, plot } of charts) u.setSize({ width: plot.clientWidth, height: chartHeight });
});
if (liveButton) enableAutoRefresh();
