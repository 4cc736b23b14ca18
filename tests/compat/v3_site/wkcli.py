"""Replays recorded output of `wkcli db repl`. Its --data-dir is the recording. Other queries fail as in wkcli."""

import sys
from pathlib import Path

if __name__ == "__main__":
    recording = Path(sys.argv[sys.argv.index("--data-dir") + 1]).read_text(encoding="utf-8")
    outputs = dict(part.split("\n", 1) for part in f"\n{recording}".removesuffix("\n").split("\n> ")[1:])
    status = 0
    for line in sys.stdin.buffer:
        if (output := outputs.get(line.decode().strip())) is None:
            print("query error: invalid query", file=sys.stderr, flush=True)
            status = 2
        elif output.endswith("\nKILLED"):
            sys.stdout.buffer.write(output.removesuffix("\nKILLED").encode())
            sys.exit(137)
        else:
            sys.stdout.buffer.write(f"{output}\n".encode())
            sys.stdout.flush()
    sys.exit(status)
