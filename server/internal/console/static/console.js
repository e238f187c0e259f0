// Draws the charts and the heat map from JSON embedded in the page, and refreshes the page.
"use strict";

let charts = [];
const dark = matchMedia("(prefers-color-scheme: dark)");
const color = (name) => getComputedStyle(document.documentElement).getPropertyValue("--" + name).trim();
const pad2 = (n) => String(n).padStart(2, "0");
const formatTime = (seconds) => {
  const t = new Date(seconds * 1000);
  return pad2(t.getHours()) + ":" + pad2(t.getMinutes());
};

function formatNumber(n) {
  if (n == null) return "–";
  return n.toLocaleString("en", { maximumFractionDigits: n < 10 ? 2 : 0 });
}

// drawChart renders the chart of a figure element.
function drawChart(figure) {
  const chart = JSON.parse(figure.querySelector("script").textContent);
  const plot = figure.querySelector(".plot");
  const axis = { stroke: color("faint"), grid: { stroke: color("line"), width: 1 }, ticks: { show: false }, font: "11px system-ui, sans-serif" };
  const lines = chart.series.map((s) => ({
    label: s.name, stroke: color("c" + (s.color % 8)), width: 1.5, points: { show: chart.times.length < 3 },
    value: (_, v) => formatNumber(v ?? s.values[s.values.length - 1]),
  }));
  const options = {
    width: plot.clientWidth, height: 170, padding: [8, 4, 0, 0],
    cursor: { points: { size: 6 } },
    scales: { x: { range: (_, low, high) => [Math.min(low, high - 300), high] }, y: { range: (_, low, high) => [0, Math.max(high * 1.1, 1e-3)] } },
    series: [{ label: "time", value: (_, v) => formatTime(v ?? chart.times[chart.times.length - 1]) }, ...lines], // defaults to the latest point
    axes: [
      { ...axis, values: (_, ticks) => ticks.map(formatTime), size: 28 },
      { ...axis, values: (_, ticks) => ticks.map(formatNumber), size: 52 },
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
  const last = chart.series.map((s) => s.name + " " + formatNumber(s.values[s.values.length - 1]));
  return chart.title + ", now: " + last.join(", ");
}

// HeatMap draws the read and write heat maps with a shared cursor.
class HeatMap {
  constructor(box, output) {
    this.map = JSON.parse(box.querySelector("script").textContent);
    this.ranges = this.map.reads.length / this.map.minutes;
    this.output = output;
    this.cursor = null; // minute and range of the cursor
    this.panels = [...box.querySelectorAll("canvas")].map((canvas) => ({ canvas, image: this.paint(canvas.dataset.kind) }));
    for (const { canvas } of this.panels) {
      canvas.addEventListener("pointermove", (e) => this.onPointer(canvas, e));
      canvas.addEventListener("pointerdown", (e) => this.onPointer(canvas, e));
      canvas.addEventListener("keydown", (e) => this.onKey(e));
    }
    this.draw();
  }

  // paint returns an image with one pixel per cell. Opacity grows logarithmically with the count.
  paint(kind) {
    const { minutes } = this.map;
    const values = this.map[kind];
    const logMax = Math.log1p(values.reduce((a, b) => Math.max(a, b), 1));
    const rgb = color(kind === "reads" ? "c0" : "c1").match(/\w\w/g).map((x) => parseInt(x, 16));
    const image = new OffscreenCanvas(minutes, this.ranges);
    const pixels = new ImageData(minutes, this.ranges);
    values.forEach((n, i) => {
      const p = 4 * ((i % this.ranges) * minutes + Math.floor(i / this.ranges));
      pixels.data.set([...rgb, n === 0 ? 0 : 40 + 215 * (Math.log1p(n) / logMax)], p);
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
      g.fillStyle = color("raised");
      g.fillRect(box.x, 0, box.width, box.height);
      g.imageSmoothingEnabled = false;
      g.drawImage(image, box.x, 0, box.width, box.height);
      this.drawAxes(g, box);
      if (this.cursor) {
        g.strokeStyle = color("text");
        g.strokeRect(box.x + (this.cursor.minute * box.width) / this.map.minutes - 1, (this.cursor.range * box.height) / this.ranges - 1,
          box.width / this.map.minutes + 2, box.height / this.ranges + 2);
      }
    }
  }

  // plotArea returns the part of a canvas inside the axis labels.
  plotArea(canvas) {
    return { x: 36, width: canvas.clientWidth - 36, height: canvas.clientHeight - 20 };
  }

  drawAxes(g, box) {
    g.fillStyle = color("faint");
    for (let i = 0; i <= 4; i++) {
      g.textAlign = "right";
      g.textBaseline = i === 0 ? "top" : i === 4 ? "bottom" : "middle";
      g.fillText(String(Math.min((i * this.ranges * this.map.slotsPerRange) / 4, 4095)), box.x - 6, (i * box.height) / 4);
      g.textAlign = i === 0 ? "left" : i === 4 ? "right" : "center";
      g.textBaseline = "top";
      g.fillText(formatTime(60 * (this.map.first + (i * this.map.minutes) / 4)), box.x + (i * box.width) / 4, box.height + 6);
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
    this.output.textContent = formatTime(60 * (this.map.first + minute)) + ", slots " + slot + " to " + (slot + this.map.slotsPerRange - 1) +
      (shard ? " (shard " + shard.id + ")" : "") + ": " + formatNumber(this.map.reads[i]) + " reads, " + formatNumber(this.map.writes[i]) + " writes";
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

// refresh reloads the content, unless the user has focused or selected something in it.
async function refresh() {
  const main = document.getElementById("main");
  if (document.hidden || (main !== document.activeElement && main.contains(document.activeElement)) || !getSelection().isCollapsed) return;
  try {
    const response = await fetch(location.href);
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    const scrolled = [...main.querySelectorAll(".scroll")].map((s) => s.scrollLeft);
    main.replaceChildren(...page.getElementById("main").childNodes);
    main.querySelectorAll(".scroll").forEach((s, i) => (s.scrollLeft = scrolled[i] || 0));
    document.getElementById("now").replaceWith(page.getElementById("now"));
    draw();
  } catch {
    const now = document.getElementById("now"); // replaced by the next successful refresh
    now.dataset.last ??= now.textContent;
    now.textContent = now.dataset.last + " (server unreachable)";
  }
}

function enableAutoRefresh(button, seconds) {
  button.hidden = false;
  let timer = setInterval(refresh, seconds * 1000);
  button.addEventListener("click", () => {
    const on = button.getAttribute("aria-pressed") !== "true";
    button.setAttribute("aria-pressed", String(on));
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
  for (const { u, plot } of charts) u.setSize({ width: plot.clientWidth, height: 170 });
  if (heat) heat.draw();
});
const button = document.getElementById("live");
if (button) enableAutoRefresh(button, Number(document.body.dataset.refresh));
