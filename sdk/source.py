"""Makes the package `wukong_client` of the server's source: `wukong.client`, and what it imports, under a name of its
own. So no file belongs to two packages."""

import ast
import re
import shutil
from pathlib import Path

SERVER = Path(__file__).parents[1] / "wukong"


def modules_of(folder: Path) -> list[Path]:
    """`client` and what it imports, relative to the server's package."""
    found: set[Path] = set()
    waiting = [path.relative_to(folder) for path in (folder / "client").rglob("*.py")]
    while waiting:
        module = waiting.pop()
        if module in found:
            continue
        found.add(module)
        for node in ast.walk(ast.parse((folder / module).read_text())):
            if isinstance(node, ast.ImportFrom) and node.module and node.module.startswith("wukong"):
                place = Path(*node.module.split(".")[1:])
                names = [place, *(place / each.name for each in node.names)]
                files = [file for name in names for file in (name.with_suffix(".py"), name / "__init__.py")]
                waiting += [file for file in files if (folder / file).is_file() and file != Path("__init__.py")]
    return sorted(found)


def renamed(source: str, modules: list[Path]) -> str:
    """Rename the package before its own modules. Configuration keys such as `wukong.userCalls` keep their names."""
    names = "|".join({module.parts[0].removesuffix(".py") for module in modules})
    source = re.sub(rf"\bwukong(?=\.(?:(?:{names})\b|\{{))", "wukong_client", source)
    return re.sub(r"^from wukong import", "from wukong_client import", source, flags=re.M)


def make(package: Path) -> None:
    shutil.rmtree(package, ignore_errors=True)
    modules = modules_of(SERVER)
    for module in modules:
        target = package / module
        target.parent.mkdir(parents=True, exist_ok=True)
        target.write_text(renamed((SERVER / module).read_text(), modules))
    version = re.search(r"^__version__ = .*$", (SERVER / "__init__.py").read_text(), re.M)
    assert version is not None
    front = (package / "client/__init__.py").read_text()
    doc, _, rest = front.partition("\n\n")
    (package / "__init__.py").write_text(f"{doc}\n\n{version[0]}\n\n{rest}")
    (package / "py.typed").touch()
