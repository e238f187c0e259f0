"""Draws NAME.svg for each NAME.json in a directory, which is the output of `lianabench NAME -o json`.

There are two exceptions. main.json holds selected figures from several reports, and scale-out.json
holds a list of reports.
"""

import argparse
import io
import json
import math
import re
import sys
from pathlib import Path

import matplotlib.style
from matplotlib.figure import Figure
from matplotlib.lines import Line2D
from matplotlib.patches import Patch

STYLE = {
    "axes.grid": True,
    "axes.spines.right": False,
    "axes.spines.top": False,
    "axes.titlelocation": "left",
    "axes.titlesize": 11,
    "figure.constrained_layout.use": True,
    "grid.color": "0.92",
    "legend.frameon": False,
    "svg.fonttype": "none",
    # Without a fixed salt, the IDs in the file are random.
    "svg.hashsalt": "liana",
}
# These are the descriptions of the layouts, mixes and stores of `lianabench scale-out`.
LAYOUTS = {
    "cached": "3 nodes and Redis",
    "copies": "{} nodes with full copies",
    "divided": "{} nodes that divide the data",
    "gateways": "3 nodes, {} gateways and Redis",
}
MIXES = {"app": "Like service", "example": "Spring example", "write": "Likes"}
STORES = {"small": "240,000 likes", "medium": "3.6 million likes", "beyond-memory": "data beyond memory"}


def start_at_zero(axes):
    axes.set_ylim(0, 1.1 * axes.get_ylim()[1])


def draw_scale_out(reports):
    ratios = {}
    for report in reports:
        for row in report["scale_out"]:
            kind, _, count = row["layout"].partition("-")
            if kind in LAYOUTS and "+" not in row["layout"]:
                label = f"{LAYOUTS[kind].format(count)}\n{MIXES[row['mix']]}, {STORES[row['store']]}"
                ratios[label] = row["ratio"]

    medians = [r["median"] for r in ratios.values()]
    below = [r["median"] - r["min"] for r in ratios.values()]
    above = [r["max"] - r["median"] for r in ratios.values()]

    figure = Figure(figsize=(8, 1 + 0.5 * len(ratios)))
    axes = figure.subplots()
    bars = axes.barh(list(ratios), medians, xerr=[below, above], height=0.6, error_kw={"elinewidth": 0.8})
    axes.bar_label(bars, fmt="%.2f", padding=4)
    axes.axvline(1, linestyle="--", color="0.5")
    axes.set(title="Throughput relative to three nodes alone", xlabel="Median and range of the rounds")
    axes.set(axisbelow=True, xmargin=0.1)
    axes.invert_yaxis()
    return figure


def process_series(samples, name, field):
    """Returns a field of a process in each sample. NaN leaves a gap where the value is unknown."""
    values = []
    for sample in samples:
        process = next((p for p in sample["processes"] if p["name"] == name), {})
        values.append(process.get(field) or math.nan)
    return values


def draw_soak(report):
    soak = report["soak"]
    samples = soak["samples"]
    if not samples:
        sys.exit("plots.py: the soak report has no samples; repeat the run")
    minutes = [sample["end_seconds"] / 60 for sample in samples]
    figure = Figure(figsize=(9, 9))
    calls, latency, memory, goroutines, files = figure.subplots(5, sharex=True)

    calls.set_title("Successful calls per second")
    calls.plot(minutes, [sample["rate"] for sample in samples], color="0.2")
    start_at_zero(calls)

    latency.set(title="Latency (ms, log scale)", yscale="log")
    latency.yaxis.set_major_formatter("{x:g}")
    for percentile, color in [("p99", "0.2"), ("p50", "0.6")]:
        latency.plot(minutes, [sample[f"{percentile}_us"] / 1000 for sample in samples], color=color, label=percentile)

    names = dict.fromkeys(process["name"] for sample in samples for process in sample["processes"])
    for axes, title, field, unit in [
        (memory, "Resident memory (MiB)", "resident_bytes", 2**20),
        (goroutines, "Goroutines", "goroutines", 1),
        (files, "Open files", "open_files", 1),
    ]:
        axes.set_title(title)
        for name in names:
            label = f"{name} (never killed)" if name == soak["survivor"] else name
            axes.plot(minutes, [value / unit for value in process_series(samples, name, field)], label=label)
        start_at_zero(axes)

    for axes in figure.axes:
        axes.grid(visible=False, axis="x")
        for kill in soak["kills"] or []:
            axes.axvline(kill["at_seconds"] / 60, color="0.4", linestyle=":", linewidth=1)
    for axes in (latency, memory):
        axes.legend(loc="center left", bbox_to_anchor=(1, 0.5))
    files.set(xlabel="Minutes. Each dotted line marks the kill of a node.", xlim=(0, minutes[-1]))
    return figure


AHEAD, LEVEL, BEHIND = "#2f8f5b", "#9aa1a8", "#d9690f"


def plot_ratio(axes, row, ratio):
    """Draws a ratio of throughput. It counts as level if each system was faster in some round."""
    median, low, high = ratio["median"], ratio["min"], ratio["max"]
    color = AHEAD if low > 1 else BEHIND if high < 1 else LEVEL
    axes.barh(row, median, height=0.55, color=color)
    axes.errorbar(median, row, xerr=[[median - low], [high - median]], color="0.15", capsize=2, elinewidth=0.8)
    axes.annotate(f"{median:#.2g}×", (max(high, 1), row), xytext=(4, 0), textcoords="offset points", va="center")


def draw_main(report):
    workloads, comparisons = report["workloads"], report["comparisons"]
    figure = Figure(figsize=(10, 3.6))
    figure.get_layout_engine().set(w_pad=0.1, h_pad=0.1, rect=(0.02, 0, 0.98, 1))

    # A label follows the range of its bar, and is not drawn outside the axes.
    widest = max(ratio["max"] for comparison in comparisons for ratio in comparison["ratios"].values())
    xlim, xticks = (0, 1.2 * widest), [0, 1, *range(2, math.ceil(widest) + 1, 2)]

    for axes, comparison in zip(figure.subplots(1, len(comparisons), sharey=True), comparisons):
        ratios = comparison["ratios"]
        axes.set(title=comparison["title"], xlabel="Throughput: Liana / other", xlim=xlim, xticks=xticks)
        axes.axvline(1, color="0.15", linestyle=":", linewidth=1)
        axes.grid(visible=False)
        for row, name in enumerate(workloads):
            if name in ratios:
                plot_ratio(axes, row, ratios[name])
            else:
                axes.text(1.2, row, "not measured", va="center", color="0.4")

    figure.axes[0].set_yticks(range(len(workloads)), workloads.values())
    figure.axes[0].invert_yaxis()

    keys = [
        Patch(color=AHEAD, label="Liana is faster"),
        Patch(color=LEVEL, label="Level"),
        Patch(color=BEHIND, label="Liana is slower"),
        Line2D([], [], color="0.15", linewidth=0.8, label="Range of the rounds"),
    ]
    figure.legend(handles=keys, loc="outside lower center", ncols=len(keys))
    return figure


PLOTS = {
    "main": draw_main,
    "scale-out": draw_scale_out,
    "soak": draw_soak,
}


def number_clip_paths(svg):
    """Replaces the IDs of the clip paths in an SVG file with consecutive numbers.

    Matplotlib derives those IDs from unrounded coordinates, whose last bits can differ between runs.
    """
    for number, name in enumerate(re.findall(rb'<clipPath id="(\w+)"', svg), start=1):
        svg = svg.replace(name, b"clip%d" % number)
    return svg


def render(path):
    """Returns the plot of a report as SVG."""
    if path.stem not in PLOTS:
        sys.exit(f"{path}: there is no plot with this name (allowed: {', '.join(PLOTS)})")
    text = path.read_text("utf-8")
    absolute_path = re.search(r'[" =](/\w+/[^" ]*)', text)
    if absolute_path:
        sys.exit(f"{path} contains the local path {absolute_path[1]}; give lianabench only relative paths")
    svg = io.BytesIO()
    PLOTS[path.stem](json.loads(text)).savefig(svg, format="svg", metadata={"Date": None})
    return number_clip_paths(svg.getvalue())


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true", help="write nothing, and fail if a plot is out of date")
    parser.add_argument("directory", type=Path)
    args = parser.parse_args()

    matplotlib.style.use(["default", STYLE])
    for plot in args.directory.glob("*.svg"):
        if not plot.with_suffix(".json").exists():
            sys.exit(f"{plot} has no report; add {plot.stem}.json, or delete the plot")
    for report in sorted(args.directory.glob("*.json")):
        plot = report.with_suffix(".svg")
        svg = render(report)
        if not args.check:
            plot.write_bytes(svg)
        elif not plot.exists() or plot.read_bytes() != svg:
            sys.exit(f"{plot} does not match {report.name}; run make plots")


if __name__ == "__main__":
    main()
