"""Moves the edges and metrics of one account to another, and then deletes the first.

    python3 merge_accounts.py [--omit-hidden] user:20 user:21

An edge with another hidden vertex cannot be copied, so it stops the script unless --omit-hidden is
given. See docs/recipes.md.

It needs `liana` in the PATH, with an admin key. If a step fails, the old account stays hidden but
intact, so remove the cause and run the script again.
"""

import hashlib
import json
import re
import subprocess
import sys
import tempfile
from pathlib import Path


def liana(*args):
    """Runs a command and returns its output. It ends the script if the command fails."""
    result = subprocess.run(["liana", *args], stdout=subprocess.PIPE, encoding="utf-8")
    if result.returncode != 0:
        sys.exit(f"{result.stdout}liana {args[0]} {args[1]} has failed, so the merge is unfinished")
    return result.stdout


def name(vertex):
    return f"{vertex['type']}:{vertex['id']}"


def parse_vertex(text):
    # For an integer ID, Liana would drop the zeros, and the name would match no exported edge.
    if ":" not in text or re.fullmatch(r"[^:]*:0\d+", text):
        sys.exit(f"{text}: want type:id, without leading zeros")
    vertex_type, vertex_id = text.split(":", 1)
    return {"type": vertex_type, "id": vertex_id}


def copy_edges(exported, copies, old, new, omit_hidden):
    """Writes the edges that the new account can have, and returns the number of the others."""
    lines = liana("vertex", "hidden", "-o", "json").split("\n")
    hidden = {name(json.loads(line)["vertex"]) for line in lines if line}
    if name(new) in hidden:
        sys.exit(f"{name(new)} is hidden; unhide it, and run the script again")

    omitted = 0
    for line in exported:
        edge = json.loads(line)
        if old not in (edge["src"], edge["dst"]):
            sys.exit(f"the export has an edge that does not belong to {name(old)}: {line}")

        src, dst = (new if edge[end] == old else edge[end] for end in ("src", "dst"))
        is_hidden = name(src) in hidden or name(dst) in hidden
        if is_hidden and not omit_hidden:
            sys.exit(
                f"{name(old)} has an edge with a hidden vertex, which cannot be copied; "
                f"unhide that vertex, or add --omit-hidden to lose such edges: {json.dumps(edge)}"
            )

        if src == dst or is_hidden:
            omitted += 1
        else:
            print(json.dumps(edge | {"src": src, "dst": dst}), file=copies)
    return omitted


def add_metrics(directory, old, new):
    """Adds the totals and periods of the old account to those of the new one."""
    old_file, new_file = directory / "old-metrics.jsonl", directory / "new-metrics.jsonl"
    liana("export", "counters", "--vertex", name(old), "--file", old_file)
    with open(old_file, encoding="utf-8") as exported, open(new_file, "w", encoding="utf-8") as copies:
        for line in exported:
            print(json.dumps(json.loads(line) | {"vertex": new}), file=copies)

    # The name keeps a second run from adding the values again. An ID may be too long for it.
    receipt = "merge-" + hashlib.sha256(name(old).encode()).hexdigest()[:32]
    if new_file.stat().st_size > 0:
        print(liana("import", "counters", new_file, "--add", receipt, "--restore-erased"), end="")


def main():
    omit_hidden = "--omit-hidden" in sys.argv
    vertices = [arg for arg in sys.argv[1:] if arg != "--omit-hidden"]
    if len(vertices) != 2:
        sys.exit(__doc__)
    old, new = map(parse_vertex, vertices)
    if old == new or old["type"] != new["type"]:
        sys.exit("want two different vertices of the same type")

    # Hiding the account rejects new edges, which the export would miss.
    liana("vertex", "hide", name(old), "--wait")

    # Each run has its own directory, because its export may be the only copy of the omitted edges.
    directory = Path(tempfile.mkdtemp(prefix="merge-", dir="."))
    old_file, new_file = directory / "old.jsonl", directory / "new.jsonl"
    liana("export", "edges", "--vertex", name(old), "--file", old_file)
    with open(old_file, encoding="utf-8") as exported, open(new_file, "w", encoding="utf-8") as copies:
        omitted = copy_edges(exported, copies, old, new, omit_hidden)

    if new_file.stat().st_size > 0:
        # These edges exist now, even if one of their vertices was once deleted and then brought back.
        print(liana("import", "edges", new_file, "--duplicates", "first", "--restore-erased", "--yes"), end="")
    add_metrics(directory, old, new)
    liana("vertex", "delete", name(old), "--wait", "--yes")
    print(f"merged {name(old)} into {name(new)}; omitted edges: {omitted}; all old edges: {old_file}")


if __name__ == "__main__":
    main()
