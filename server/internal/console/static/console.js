// Draws the charts and the heat map of a page from the JSON in it, and has the page look again.
"use strict";

let drawn = []; // charts on the page
const dark = matchMedia("(prefers-color-scheme: dark)");
const color = (name) => getComputedStyle(document.documentElement).getPropertyValue("--" + name).trim();
const two = (n) => String(n).padStart(2, "0");
const clock = (seconds) => {
  const t = new Date(seconds * 1000);
  return two(t.getHours()) + ":" + two(t.getMinutes());
};

function amount(n) {
  if (n == null) return "–";
  return n.toLocaleString("en", { maximumFractionDigits: n < 10 ? 2 : 0 });
}

// drawChart puts one chart into its figure.
function drawChart(figure) {
  const chart = JSON.parse(figure.querySelector("script").textContent);
  const plot = figure.querySelector(".plot");
  const axis = { stroke: color("faint"), grid: { stroke: color("line"), width: 1 }, ticks: { show: false }, font: "11px system-ui, sans-serif" };
  const lines = chart.series.map((s) => ({
    label: s.name, stroke: color("c" + (s.color % 8)), width: 1.5, points: { show: chart.times.length < 3 },
    value: (_, v) => amount(v ?? s.values[s.values.length - 1]),
  }));
  const options = {
    width: plot.clientWidth, height: 170, padding: [8, 4, 0, 0],
    cursor: { points: { size: 6 } },
    scales: { x: { range: (_, low, high) => [Math.min(low, high - 300), high] }, y: { range: (_, low, high) => [0, Math.max(high * 1.1, 1e-3)] } },
    series: [{ label: "at", value: (_, v) => clock(v ?? chart.times[chart.times.length - 1]) }, ...lines], // without a cursor the last
    axes: [
      { ...axis, values: (_, at) => at.map(clock), size: 28 },
      { ...axis, values: (_, at) => at.map(amount), size: 52 },
    ],
  };
  plot.replaceChildren();
  const u = new uPlot(options, [chart.times, ...chart.series.map((s) => s.values)], plot);
  u.root.setAttribute("role", "img");
  u.root.setAttribute("aria-label", describe(chart));
  drawn.push({ u, plot });
}

// describe says in words how a chart ends.
function describe(chart) {
  const last = chart.series.map((s) => s.name + " " + amount(s.values[s.values.length - 1]));
  return chart.title + ", now: " + last.join(", ");
}

// Heat shows the maps of reads and writes with one cursor for both.
class Heat {
  constructor(box, told) {
    this.map = JSON.parse(box.querySelector("script").textContent);
    this.ranges = this.map.reads.length / this.map.minutes;
    this.told = told;
    this.at = null; // minute and range of the cursor
    this.sides = [...box.querySelectorAll("canvas")].map((canvas) => ({ canvas, image: this.paint(canvas.dataset.of) }));
    for (const { canvas } of this.sides) {
      canvas.addEventListener("pointermove", (e) => this.point(canvas, e));
      canvas.addEventListener("pointerdown", (e) => this.point(canvas, e));
      canvas.addEventListener("keydown", (e) => this.key(e));
    }
    this.draw();
  }

  // paint makes an image with a pixel for each cell; the brighter, the more was done, by
  // orders of magnitude.
  paint(of) {
    const { minutes } = this.map;
    const values = this.map[of];
    const most = Math.log1p(values.reduce((a, b) => Math.max(a, b), 1));
    const rgb = color(of === "reads" ? "c0" : "c1").match(/\w\w/g).map((x) => parseInt(x, 16));
    const image = new OffscreenCanvas(minutes, this.ranges);
    const pixels = new ImageData(minutes, this.ranges);
    values.forEach((n, i) => {
      const p = 4 * ((i % this.ranges) * minutes + Math.floor(i / this.ranges));
      pixels.data.set([...rgb, n === 0 ? 0 : 40 + 215 * (Math.log1p(n) / most)], p);
    });
    image.getContext("2d").putImageData(pixels, 0, 0);
    return image;
  }

  draw() {
    for (const { canvas, image } of this.sides) {
      const scale = devicePixelRatio, width = canvas.clientWidth, height = canvas.clientHeight;
      canvas.width = width * scale;
      canvas.height = height * scale;
      const g = canvas.getContext("2d");
      g.scale(scale, scale);
      g.font = "11px system-ui, sans-serif";
      const box = this.box(canvas);
      g.fillStyle = color("raised");
      g.fillRect(box.x, 0, box.width, box.height);
      g.imageSmoothingEnabled = false;
      g.drawImage(image, box.x, 0, box.width, box.height);
      this.axes(g, box);
      if (this.at) {
        g.strokeStyle = color("text");
        g.strokeRect(box.x + (this.at.minute * box.width) / this.map.minutes - 1, (this.at.range * box.height) / this.ranges - 1,
          box.width / this.map.minutes + 2, box.height / this.ranges + 2);
      }
    }
  }

  // box is the part of a canvas that the map takes.
  box(canvas) {
    return { x: 36, width: canvas.clientWidth - 36, height: canvas.clientHeight - 20 };
  }

  axes(g, box) {
    g.fillStyle = color("faint");
    for (let i = 0; i <= 4; i++) {
      g.textAlign = "right";
      g.textBaseline = i === 0 ? "top" : i === 4 ? "bottom" : "middle";
      g.fillText(String(Math.min((i * this.ranges * this.map.slotsPerRange) / 4, 4095)), box.x - 6, (i * box.height) / 4);
      g.textAlign = i === 0 ? "left" : i === 4 ? "right" : "center";
      g.textBaseline = "top";
      g.fillText(clock(60 * (this.map.first + (i * this.map.minutes) / 4)), box.x + (i * box.width) / 4, box.height + 6);
    }
  }

  point(canvas, e) {
    const box = this.box(canvas), edge = canvas.getBoundingClientRect();
    this.move(Math.floor(((e.clientX - edge.left - box.x) * this.map.minutes) / box.width),
      Math.floor(((e.clientY - edge.top) * this.ranges) / box.height));
  }

  key(e) {
    const step = { ArrowLeft: [-1, 0], ArrowRight: [1, 0], ArrowUp: [0, -1], ArrowDown: [0, 1] }[e.key];
    if (!step) return;
    e.preventDefault();
    const from = this.at || { minute: this.map.minutes - 1, range: 0 };
    this.move(from.minute + step[0], from.range + step[1]);
  }

  move(minute, range) {
    minute = Math.max(0, Math.min(this.map.minutes - 1, minute));
    range = Math.max(0, Math.min(this.ranges - 1, range));
    this.at = { minute, range };
    const i = minute * this.ranges + range, slot = range * this.map.slotsPerRange;
    const shard = this.map.shards.find((s) => s.first <= slot && slot <= s.last);
    this.told.textContent = clock(60 * (this.map.first + minute)) + ", slots " + slot + " to " + (slot + this.map.slotsPerRange - 1) +
      (shard ? " (shard " + shard.id + ")" : "") + ": " + amount(this.map.reads[i]) + " reads, " + amount(this.map.writes[i]) + " changes";
    this.draw();
  }
}

let heat = null;

function draw() {
  for (const { u } of drawn) u.destroy();
  drawn = [];
  document.querySelectorAll(".chart").forEach(drawChart);
  const box = document.querySelector(".heat");
  const at = heat && heat.at;
  heat = box && new Heat(box, document.querySelector(".heat-cell"));
  if (heat && at) heat.move(at.minute, at.range);
}

// look replaces the content by that of now, unless somebody is at work in it.
async function look() {
  const main = document.getElementById("main");
  if (document.hidden || (main !== document.activeElement && main.contains(document.activeElement)) || !getSelection().isCollapsed) return;
  try {
    const answer = await fetch(location.href);
    const page = new DOMParser().parseFromString(await answer.text(), "text/html");
    const scrolled = [...main.querySelectorAll(".scroll")].map((s) => s.scrollLeft);
    main.replaceChildren(...page.getElementById("main").childNodes);
    main.querySelectorAll(".scroll").forEach((s, i) => (s.scrollLeft = scrolled[i] || 0));
    document.getElementById("now").replaceWith(page.getElementById("now"));
    draw();
  } catch {
    const now = document.getElementById("now"); // the next answer brings another
    now.dataset.last ??= now.textContent;
    now.textContent = now.dataset.last + " (the server does not answer)";
  }
}

function live(button, seconds) {
  button.hidden = false;
  let timer = setInterval(look, seconds * 1000);
  button.addEventListener("click", () => {
    const on = button.getAttribute("aria-pressed") !== "true";
    button.setAttribute("aria-pressed", String(on));
    clearInterval(timer);
    if (on) {
      look();
      timer = setInterval(look, seconds * 1000);
    }
  });
}

draw();
dark.addEventListener("change", draw);
addEventListener("resize", () => {
  for (const { u, plot } of drawn) u.setSize({ width: plot.clientWidth, height: 170 });
  if (heat) heat.draw();
});
const button = document.getElementById("live");
if (button) live(button, Number(document.body.dataset.refresh));
