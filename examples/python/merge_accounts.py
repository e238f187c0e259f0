"""Moves the edges of one account to another, and then deletes the first. See docs/recipes.md.

    python3 merge_accounts.py user:20 user:21

It needs `liana` in the PATH, with an admin key. If a step fails, the old account stays hidden but
intact, so remove the cause and run the script again.
"""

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


def copy_edges(exported, copies, old, new):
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
        if src == dst or name(src) in hidden or name(dst) in hidden:
            omitted += 1
        else:
            print(json.dumps(edge | {"src": src, "dst": dst}), file=copies)
    return omitted


def main():
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    old, new = map(parse_vertex, sys.argv[1:])
    if old == new or old["type"] != new["type"]:
        sys.exit("want two different vertices of the same type")

    # Hiding the account rejects new edges, which the export would miss.
    liana("vertex", "hide", name(old), "--wait")

    # Each run has its own directory, because its export may be the only copy of the omitted edges.
    directory = Path(tempfile.mkdtemp(prefix="merge-", dir="."))
    old_file, new_file = directory / "old.jsonl", directory / "new.jsonl"
    liana("export", "edges", "--vertex", name(old), "--file", old_file)
    with open(old_file, encoding="utf-8") as exported, open(new_file, "w", encoding="utf-8") as copies:
        omitted = copy_edges(exported, copies, old, new)

    if new_file.stat().st_size > 0:
        print(liana("import", "edges", new_file, "--duplicates", "first", "--yes"), end="")
    liana("vertex", "delete", name(old), "--wait", "--yes")
    print(f"merged {name(old)} into {name(new)}; omitted edges: {omitted}; all old edges: {old_file}")


if __name__ == "__main__":
    main()
