"""Prints a number of bytes in a form that people can read."""

import sys

import humanize


def format_size(text: str) -> str:
    """Converts a text such as "1500" to "1.5 kB". Raises ValueError if it is not a size."""
    size = int(text)
    if size < 0:
        raise ValueError(f"{size} is negative")
    return str(humanize.naturalsize(size))


if __name__ == "__main__":
    print(format_size(sys.argv[1]))
