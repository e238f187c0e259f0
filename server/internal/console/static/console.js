// Draws the charts and the heat map from JSON embedded in the page, and refreshes the page.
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

// heatSteps returns the lowest count of each color of a heat map. The steps grow by a constant factor,
// and are rounded to one significant digit.
function heatSteps(values) {
  const highest = values.reduce((a, b) => Math.max(a, b), 1), count = 7;
  const round = (n) => Math.floor(n / 10 ** Math.floor(Math.log10(n))) * 10 ** Math.floor(Math.log10(n));
  return [...new Set(Array.from({ length: count }, (_, i) => round(highest ** (i / count))))];
}

// HeatMap draws the read and write heat maps with a shared cursor.
class HeatMap {
  constructor(box, output) {
    this.map = JSON.parse(box.querySelector("script").textContent);
    this.ranges = this.map.reads.length / this.map.minutes;
    this.output = output;
    this.cursor = null; // minute and range of the cursor
    this.panels = [...box.querySelectorAll("canvas")].map((canvas) => ({ canvas, image: this.paint(canvas) }));
    for (const { canvas } of this.panels) {
      canvas.addEventListener("pointermove", (e) => this.onPointer(canvas, e));
      canvas.addEventListener("pointerdown", (e) => this.onPointer(canvas, e));
      canvas.addEventListener("keydown", (e) => this.onKey(e));
    }
    this.draw();
  }

  // paint returns an image with one pixel per cell, and fills in the scale below the canvas.
  paint(canvas) {
    const { minutes } = this.map, { kind } = canvas.dataset;
    const values = this.map[kind], steps = heatSteps(values);
    const rgb = color(kind === "reads" ? "c0" : "c1").match(/\w\w/g).map((x) => parseInt(x, 16));
    const opacity = (step) => 0.08 + 0.92 * ((step + 1) / steps.length) ** 2;

    canvas.parentNode.querySelector(".scale ol").replaceChildren(...steps.map((low, step) => {
      const item = document.createElement("li");
      item.textContent = low.toLocaleString("en", { notation: "compact" }) + (step === steps.length - 1 ? "+" : "");
      item.style.borderColor = `rgb(${rgb.join(" ")} / ${opacity(step)})`;
      return item;
    }));

    const image = new OffscreenCanvas(minutes, this.ranges);
    const pixels = new ImageData(minutes, this.ranges);
    values.forEach((n, i) => {
      const p = 4 * ((i % this.ranges) * minutes + Math.floor(i / this.ranges));
      if (n > 0) pixels.data.set([...rgb, 255 * opacity(steps.findLastIndex((low) => low <= n))], p);
    });
    image.getContext("2d").putImageData(pixels, 0, 0);
    return image;
  }

  draw() {
    for (const { canvas, image } of this.panels) {
      const scale = devicePixelRatio, width = canvas.clientWidth, height = canvas.clientHeight;
      canvas.width = width * scale;
      canvas.height = height * scale;
      const g = canvas.getContext("2d");
      g.scale(scale, scale);
      g.font = "11px system-ui, sans-serif";

      const box = this.plotArea(canvas);
      g.strokeStyle = color("line");
      g.strokeRect(box.x + 0.5, 0.5, box.width - 1, box.height - 1);
      g.imageSmoothingEnabled = false;
      g.drawImage(image, box.x, 0, box.width, box.height);

      this.drawAxes(g, box);
      this.drawNames(g, box, canvas.dataset.kind);

      if (this.cursor) {
        g.strokeStyle = color("text");
        g.strokeRect(box.x + (this.cursor.minute * box.width) / this.map.minutes - 1, (this.cursor.range * box.height) / this.ranges - 1,
          box.width / this.map.minutes + 2, box.height / this.ranges + 2);
      }
    }
  }

  // plotArea returns the part of a canvas between the axis labels and the names of hot vertices.
  plotArea(canvas) {
    return { x: 36, width: canvas.clientWidth - 36 - Math.min(130, canvas.clientWidth / 4), height: canvas.clientHeight - 20 };
  }

  drawAxes(g, box) {
    g.fillStyle = color("faint");
    for (let i = 0; i <= 4; i++) {
      g.textAlign = "right";
      g.textBaseline = i === 0 ? "top" : i === 4 ? "bottom" : "middle";
      g.fillText(String(Math.min((i * this.ranges * this.map.slotsPerRange) / 4, 4095)), box.x - 6, (i * box.height) / 4);
    }
    for (let i = 0; i <= 3; i++) {
      g.textAlign = i === 0 ? "left" : i === 3 ? "right" : "center";
      g.textBaseline = "top";
      g.fillText(formatTime(60 * (this.map.first + (i * this.map.minutes) / 3)), box.x + (i * box.width) / 3, box.height + 6);
    }
  }

  // drawNames labels the rows of the vertices with the most accesses in the whole period. It skips a
  // label that would overlap another.
  drawNames(g, box, kind) {
    const lineHeight = 13, maxLabels = 6, x = box.x + box.width + 3, rows = [];

    const totals = new Map();
    for (const { name, slot, [kind]: n } of this.map.hot) {
      const key = slot + " " + name;
      totals.set(key, { name, slot, total: n + (totals.get(key)?.total ?? 0) });
    }
    const hot = [...totals.values()].sort((a, b) => b.total - a.total);

    g.fillStyle = color("text");
    g.textAlign = "left";
    g.textBaseline = "middle";

    for (const v of hot) {
      if (rows.length === maxLabels || v.total <= hot[0].total / 50) break;
      const exact = ((Math.floor(v.slot / this.map.slotsPerRange) + 0.5) * box.height) / this.ranges;
      const y = Math.max(lineHeight / 2, exact);
      if (rows.some((other) => Math.abs(other - y) < lineHeight)) continue;
      rows.push(y);

      let label = "◂ " + v.name;
      while (label.length > 3 && x + g.measureText(label).width > g.canvas.clientWidth) label = label.slice(0, -2) + "…";
      g.fillText(label, x, y);
    }
  }

  onPointer(canvas, e) {
    const box = this.plotArea(canvas), bounds = canvas.getBoundingClientRect();
    this.moveCursor(Math.floor(((e.clientX - bounds.left - box.x) * this.map.minutes) / box.width),
      Math.floor(((e.clientY - bounds.top) * this.ranges) / box.height));
  }

  onKey(e) {
    const step = { ArrowLeft: [-1, 0], ArrowRight: [1, 0], ArrowUp: [0, -1], ArrowDown: [0, 1] }[e.key];
    if (!step) return;
    e.preventDefault();
    const from = this.cursor || { minute: this.map.minutes - 1, range: 0 };
    this.moveCursor(from.minute + step[0], from.range + step[1]);
  }

  moveCursor(minute, range) {
    minute = Math.max(0, Math.min(this.map.minutes - 1, minute));
    range = Math.max(0, Math.min(this.ranges - 1, range));
    this.cursor = { minute, range };
    const i = minute * this.ranges + range, slot = range * this.map.slotsPerRange;
    const shard = this.map.shards.find((s) => s.first <= slot && slot <= s.last);
    const names = this.map.hot.filter((v) => v.minute === this.map.first + minute && Math.floor(v.slot / this.map.slotsPerRange) === range).map((v) => v.name);
    this.output.textContent = formatTime(60 * (this.map.first + minute)) + " UTC, slots " + slot + " to " + (slot + this.map.slotsPerRange - 1) +
      (shard ? " (shard " + shard.id + ")" : "") + ": " + formatNumber(this.map.reads[i]) + " reads, " + formatNumber(this.map.writes[i]) + " writes" +
      (names.length > 0 ? ". Hot: " + names.join(", ") : "");
    this.draw();
  }
}

let heat = null;

function draw() {
  for (const { u } of charts) u.destroy();
  charts = [];
  document.querySelectorAll(".chart").forEach(drawChart);
  const box = document.querySelector(".heat");
  const cursor = heat && heat.cursor;
  heat = box && new HeatMap(box, document.querySelector(".heat-cell"));
  if (heat && cursor) heat.moveCursor(cursor.minute, cursor.range);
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
  if (heat) heat.draw();
});
const button = document.getElementById("live");
if (button) enableAutoRefresh(button, Number(document.body.dataset.refresh));
