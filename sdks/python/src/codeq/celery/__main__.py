"""Runs a program that takes only the URL of its broker. kombu knows the scheme `codeq://` only after the import of this package."""

import runpy
import shutil
import sys
from pathlib import Path

if __name__ == "__main__":
    del sys.argv[0]
    if not sys.argv or not (script := Path(shutil.which(sys.argv[0]) or sys.argv[0])).is_file():
        sys.exit("usage: python -m codeq.celery SCRIPT [ARGUMENT...]; SCRIPT is a Python file, or one on PATH")
    sys.path.insert(0, str(script.resolve().parent))
    runpy.run_path(str(script), run_name="__main__")
