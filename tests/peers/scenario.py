"""scenario FOLDER NAME ARG...: runs FOLDER/NAME.py, which may import `servers`, and prints what its `main(*ARG)` returns as JSON."""

import importlib
import json
import sys
from pathlib import Path

folder, name, *arguments = sys.argv[1:]
names = sorted(path.stem for path in Path(folder).glob("*.py") if "\ndef main(" in path.read_text())
if name not in names:
    sys.exit(f"no scenario '{name}', there are: {' '.join(names)}")
sys.path.insert(0, folder)
print(json.dumps(importlib.import_module(name).main(*arguments)))
