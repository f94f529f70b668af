"""examples.py FOLDER: writes the code of the manual and of the notebooks as modules, for the type checkers."""

import json
import re
import sys
from pathlib import Path

PACKAGE = Path(__file__).resolve().parents[1]
PAGE = PACKAGE.parents[1] / "docs/reference/python.md"


def manual_code() -> str:
    return "\n".join(re.findall(r"```python\n(.*?)```", PAGE.read_text(), re.DOTALL))


def notebook_code(notebook: Path) -> str:
    cells = json.loads(notebook.read_text())["cells"]
    return "\n".join("".join(cell["source"]) for cell in cells if cell["cell_type"] == "code")


if __name__ == "__main__":
    Path(sys.argv[1], "manual.py").write_text(manual_code())
    for notebook in PACKAGE.glob("*.ipynb"):
        module = Path(sys.argv[1], f"{notebook.stem.replace('-', '_')}.py")
        module.write_text(f"# pyright: reportUnusedExpression=false\n{notebook_code(notebook)}")
