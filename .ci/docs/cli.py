"""Prints the help of a cobra program and of all its commands as Markdown.

Usage: cli.py PROGRAM
"""

import html
import re
import subprocess
import sys
import textwrap
from pathlib import Path

SECTION_TITLE = re.compile(r"^(\S.*):\n", re.MULTILINE)
FLAG = re.compile(r" +((?:-\w, )?--\S+(?: \S+)*) {2,}(.+)")
# Cobra adds these commands to every program.
BUILT_IN_COMMANDS = ("help", "completion")


def escape(text):
    """Keeps plain text from being read as Markdown or HTML."""
    return re.sub(r"[\\*_|\[#]", r"\\\g<0>", html.escape(text, quote=False))


def print_code(text, language):
    print(f"\n```{language}\n{textwrap.dedent(text).rstrip()}\n```\n")


def print_description(text):
    """Prints prose, in which indented lines are preformatted."""
    for part in re.split(r"((?:^ .*\n)+)", text, flags=re.MULTILINE):
        if part.startswith(" "):
            print_code(part, "text")
        else:
            print(escape(part))


def print_flags(text):
    print("\n| Flag | Description |\n|---|---|")
    for line in text.rstrip().splitlines():
        match = FLAG.fullmatch(line)
        if not match:
            sys.exit(f"cli.py: cannot parse the help of a flag: {line!r}")
        flag, description = match.groups()
        if not flag.endswith("--help"):
            print(f"| `{flag}` | {escape(description)} |")


def print_command_list(parent, title, text):
    """Prints a table of subcommands, and returns their names."""
    print(f"\n| {title} | |\n|---|---|")
    names = []
    for name, summary in re.findall(r"^  (\S+) +(.+)", text, re.MULTILINE):
        if name in BUILT_IN_COMMANDS:
            print(f"| `{name}` | {escape(summary)} |")
            continue
        print(f"| [`{name}`](#{'-'.join([*parent, name])}) | {escape(summary)} |")
        names.append(name)
    return names


def print_command(program, args):
    # The environment is empty, because variables such as LIANA_ADDR change the defaults.
    text = subprocess.check_output([program, *args, "--help"], env={}, encoding="utf-8")
    words = [program.name, *args]
    if args:
        print("\n" + "#" * len(words), *words, end="\n\n")
    usage = text.index("\nUsage:\n")
    print_description(text[:usage])

    subcommands = []
    sections = SECTION_TITLE.split(text[usage:].partition('\nUse "')[0])
    for title, body in zip(sections[1::2], sections[2::2], strict=True):
        match title:
            case "Usage" | "Aliases":
                print_code(body, f'text title="{title}"')
            case "Examples":
                print_code(body, f'sh title="{title}"')
            case "Flags":
                has_only_help = len(body.strip().splitlines()) == 1
                if not has_only_help:
                    print_flags(body)
            case "Global Flags":
                pass  # The command that declares them lists them.
            case _:
                subcommands += print_command_list(words, title, body)
    for name in subcommands:
        print_command(program, [*args, name])


if __name__ == "__main__":
    print_command(Path(sys.argv[1]).resolve(), [])
