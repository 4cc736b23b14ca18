"""The private parts of libraries that docs/design/dependencies.md lists: they exist, and we use no others.

The objects here are the libraries' own, not our subclasses, which would have every attribute that we assign.
"""

import ast
import asyncio
import importlib
import importlib.util
import inspect
import json
import re
import uuid
from collections import deque
from collections.abc import Iterator
from contextlib import AsyncExitStack
from functools import cache
from pathlib import Path
from typing import NamedTuple

import aiohttp
import pytest
import tantivy
from aiohttp import web
from yarl import URL

from wukong.raft import core, log

pytestmark = pytest.mark.slow


ROOT = Path(__file__).parents[1]
LIBRARIES = ("aiohttp", "pysyncobj", "tantivy")
PUBLIC_MODULES = {*LIBRARIES, "aiohttp.web"}
CALLERS = {"HttpRequestParser": "aiohttp.web_protocol", "ResponseHandler": "aiohttp.client"}
"""The modules of aiohttp that call an owner's methods, if they aren't those of its classes."""
TUPLE_METHODS = {"_replace", "_asdict", "_fields"}


class Part(NamedTuple):
    owner: str
    name: str
    modules: list[str]

    def __repr__(self) -> str:
        return f"{self.owner}: {self.name}"


def listed_parts(library: str) -> list[Part]:
    section = (ROOT / "docs/design/dependencies.md").read_text().split(f"\n### {library}\n")[1].split("\n#")[0]
    parts = []
    for row in re.findall(r"^\|(.*)\|$", section, re.MULTILINE)[2:]:
        owner, names, modules, _ = row.split("|")
        assert quoted(names) and quoted(modules), row
        parts += [Part(owner.replace("`", "").strip(), name, quoted(modules)) for name in quoted(names)]
    assert parts
    return parts


def quoted(cell: str) -> list[str]:
    return re.findall(r"`([^`]+)`", cell)


# -- real objects, by the names of the column "Owner". A set or a text has the parts that it contains --


async def aiohttp_owners() -> dict[str, object]:
    """Send a request to a plain server, over a connection from a connector."""
    requests, loop = [], asyncio.get_running_loop()

    async def respond(request: web.Request) -> web.Response:
        requests.append(request)
        return web.Response()

    app = web.Application()
    route = app.router.add_post("/", respond)
    runner = web.AppRunner(app)
    head = b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n"
    async with AsyncExitStack() as stack:
        await runner.setup()
        stack.push_async_callback(runner.cleanup)
        await web.TCPSite(runner, "127.0.0.1", 0).start()
        server, connector = runner.server, await stack.enter_async_context(aiohttp.TCPConnector())
        url = URL.build(scheme="http", host="127.0.0.1", port=runner.addresses[0][1])
        connection = await connector.connect(aiohttp.ClientRequest("POST", url, loop=loop), [], aiohttp.ClientTimeout())
        stack.callback(connection.close)
        handler = connection.protocol
        handler.set_response_params()
        connection.transport.write(head + b"\r\nx")
        response, _ = await handler.read()

    (request,) = requests
    parser = aiohttp.http.HttpRequestParser(request.protocol, loop, 1024, max_headers=8)
    ((message, _),) = parser.feed_data(head + b"\r\nx")[0]
    with pytest.raises(aiohttp.http_exceptions.BadHttpMessage) as refusal:
        parser.feed_data(head + b"A: b\r\n" * 8 + b"\r\n")
    return {
        "AppRunner": runner,
        "Application": app,
        "BadHttpMessage": refusal.value,
        "ClientConnectorCertificateError": aiohttp.ClientConnectorCertificateError(None, OSError()),
        "Connection": connection,
        "HttpRequestParser": parser,
        "Parser's error text": refusal.value.message,
        "RawRequestMessage": message,
        "RawResponseMessage": response,
        "Request": request,
        "RequestHandler": request.protocol,
        "ResourceRoute": route,
        "ResponseHandler": handler,
        "Server": server,
        "StreamReader": request.content,
        "StreamWriter": request.writer,
        "TCPConnector": connector,
    }


def pysyncobj_owners() -> dict[str, object]:
    """Run two plain nodes in memory, which elect a leader and transfer the leadership."""
    # A second copy of the module, because wukong.raft.core has patched the first.
    spec = importlib.util.find_spec("pysyncobj.syncobj")
    syncobj = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(syncobj)
    peers, waiting, messages = [core.Node("a"), core.Node("b")], deque(), []
    links = {peer: core.Transport(None, peer, []) for peer in peers}
    nodes, now = [], 0.0
    if hasattr(syncobj, "monotonicTime"):
        syncobj.monotonicTime = lambda: now
    for peer, other in (peers, peers[::-1]):
        links[peer].send = lambda target, message, peer=peer: waiting.append((peer, target, message)) or True
        options = syncobj.SyncObjConf(autoTick=False, pollerType="select")
        nodes.append(syncobj.SyncObj(peer, [other], options, transport=links[peer]))
        links[peer]._onNodeConnected(other)
    for step in range(100):
        now = step / 10
        for node in nodes:
            node.doTick()
            if step == 50:
                node.transferLeadership()
            while waiting:
                source, target, message = waiting.popleft()
                messages.append(message)
                links[target]._onMessageReceived(source, message)
    return {
        "_COMMAND_TYPE": syncobj._COMMAND_TYPE,
        "_RAFT_STATE": syncobj._RAFT_STATE,
        "Journal": node._SyncObj__raftLog,
        "Message fields": {field for message in messages for field in message},
        "Message types": {message["type"] for message in messages},
        "Node": peer,
        "Poller": node._poller,
        "pysyncobj.syncobj": syncobj,
        "Serializer": node._SyncObj__serializer,
        "SyncObj": node,
        "Transport": core.Transport(None, peer, []),
    }


def tantivy_owners(directory: Path) -> dict[str, object]:
    """Write a segment with a deleted document, then make the system refuse a write and a read."""
    schema = tantivy.SchemaBuilder().add_text_field("text").build()
    index = tantivy.Index(schema, path=str(directory))
    writer = index.writer(num_threads=1)
    for text in ("kept", "deleted"):
        writer.add_document(tantivy.Document(text=text))
    writer.delete_documents_by_query(tantivy.Query.term_query(schema, "text", "deleted"))
    writer.commit()
    meta_file, keys = directory / "meta.json", set()
    (segment,) = json.loads(meta_file.read_text(), object_hook=lambda each: keys.update(each) or each)["segments"]
    prefix = uuid.UUID(segment["segment_id"]).hex
    files = {re.sub(rf"^{prefix}\..*", "SEGMENT_ID.*", path.name) for path in directory.iterdir()}
    suffixes = {path.suffix[1:] for path in directory.glob(f"{prefix}.*")}
    footer = (directory / f"{prefix}.idx").read_bytes()[-100:].decode("latin-1")

    meta_file.unlink()
    meta_file.mkdir()
    with pytest.raises(ValueError) as writing:
        writer.commit()
    with pytest.raises(ValueError) as reading:
        index.reload()
    return {
        "Error texts": f"{writing.value}\n{reading.value}",
        "Footer of a file": footer,
        "Index files": files,
        "Keys in meta.json": keys,
        "Suffixes of a segment": suffixes,
    }


@pytest.fixture(scope="module")
def owners(library: str, tmp_path_factory: pytest.TempPathFactory) -> dict[str, object]:
    match library:
        case "aiohttp":
            objects = asyncio.run(aiohttp_owners())
        case "pysyncobj":
            objects = pysyncobj_owners()
        case _:
            objects = tantivy_owners(tmp_path_factory.mktemp("index"))
    modules = {part.owner for part in listed_parts(library) if part.owner.startswith(f"{library}.")}
    return {name: importlib.import_module(name) for name in modules} | objects


@pytest.fixture(scope="module", params=LIBRARIES)
def library(request: pytest.FixtureRequest) -> str:
    return request.param


def has_part(owner: object, name: str) -> bool:
    if isinstance(owner, set | str):
        return name in owner
    return hasattr(owner, name) or hasattr(owner, f"_SyncObj{name}")


# -- source code --


@cache
def parse(path: Path) -> ast.Module:
    return ast.parse(path.read_text().replace("_SyncObj__", "__"))


@cache
def nodes_of(tree: ast.AST) -> list[ast.AST]:
    return list(ast.walk(tree))


@cache
def assigned_names(tree: ast.AST) -> set[str]:
    """The functions that some code defines, and the attributes that it assigns."""
    return {node.name for node in nodes_of(tree) if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)} | {
        node.attr for node in nodes_of(tree) if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store)
    }


def referenced_names(node: ast.AST) -> set[str]:
    """The attributes that some code reads and the functions that it calls. A function's use of itself doesn't count."""
    names = set().union(*map(referenced_names, ast.iter_child_nodes(node)))
    match node:
        case ast.Attribute(attr=name, ctx=ast.Load()) | ast.Call(func=ast.Name(id=name)):
            names.add(name)
        case ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name):
            names.discard(name)
    return names


@cache
def names_referenced_by(module: str) -> set[str]:
    return referenced_names(parse(Path(importlib.util.find_spec(module).origin)))


def library_classes(kind: type, library: str) -> list[type]:
    return [base for base in kind.__mro__ if base.__module__.partition(".")[0] == library]


def calling_modules(library: str, owner_name: str, owner: object) -> list[str]:
    if library == "pysyncobj":
        return ["pysyncobj.syncobj"]
    if owner_name in CALLERS:
        return [CALLERS[owner_name]]
    if inspect.ismodule(owner):
        return [owner.__name__]
    return [base.__module__ for base in library_classes(type(owner), library)]


def is_private(name: str) -> bool:
    return name.startswith("_") and not name.endswith("__") and name not in TUPLE_METHODS


def private_imports(tree: ast.AST, library: str) -> Iterator[str]:
    """Find the names that a module takes from undocumented modules of the library, or patches in any of them."""
    is_public = {}  # by the name in our module
    for node in nodes_of(tree):
        if isinstance(node, ast.ImportFrom) and (node.module or "").partition(".")[0] == library:
            for each in node.names:
                module = f"{node.module}.{each.name}"
                is_module = inspect.ismodule(getattr(importlib.import_module(node.module), each.name, None))
                is_public[each.asname or each.name] = not is_module or module in PUBLIC_MODULES
                if node.module not in PUBLIC_MODULES or is_private(each.name):
                    yield each.name
        elif isinstance(node, ast.Import):
            for each in node.names:
                if each.name.partition(".")[0] == library:
                    is_public[each.asname or each.name] = each.name in PUBLIC_MODULES
    for node in nodes_of(tree):
        match node:
            case ast.Attribute(ast.Name(owner), name, use) if owner in is_public:
                if isinstance(use, ast.Store) or not is_public[owner]:
                    yield name


def private_attributes(tree: ast.AST) -> Iterator[str]:
    """The private attributes that a module uses on any object but `self`, also by their names as strings."""
    for node in nodes_of(tree):
        match node:
            case ast.Attribute(value=ast.Name(id="self")):
                pass
            case ast.Attribute(attr=name) | ast.Call(
                ast.Name("getattr" | "setattr" | "hasattr"), [_, ast.Constant(str(name)), *_]
            ) if is_private(name):
                yield name


def inherited_names(tree: ast.Module, module: str, library: str) -> Iterator[str]:
    """Find the overrides in a module's subclasses of the library's classes, and the shared private attributes."""
    for node in tree.body:
        if isinstance(node, ast.ClassDef) and node.bases:
            inherited = set()
            for base in library_classes(getattr(importlib.import_module(module), node.name), library):
                inherited |= {name.removeprefix("_SyncObj") for name in vars(base) if not name.endswith("__")}
                if (path := Path(inspect.getfile(base))).suffix == ".py":
                    inherited |= assigned_names(next(each for each in parse(path).body if is_class(each, base)))
            attributes = {each.attr for each in ast.walk(node) if isinstance(each, ast.Attribute)}
            methods = {each.name for each in node.body if isinstance(each, ast.FunctionDef | ast.AsyncFunctionDef)}
            yield from inherited & {*filter(is_private, attributes), *methods} - {*dir(asyncio.Protocol), "__call__"}


def is_class(node: ast.AST, kind: type) -> bool:
    return isinstance(node, ast.ClassDef) and node.name == kind.__name__


def used_parts(library: str) -> set[tuple[str, str]]:
    """Our uses of a library's private parts that the source reveals, as (module, name)."""
    sources = Path(importlib.util.find_spec(library).origin).parent.glob("*.py*")
    known = {name for path in sources for name in re.findall(r"\b_\w+", path.read_text())}
    found = set()
    for path in (ROOT / "wukong").rglob("*.py"):
        source = path.read_text()
        names = set(re.findall(r"_SyncObj(__\w+)", source) if library == "pysyncobj" else ())
        if f"import {library}" in source or f"from {library}" in source:
            tree, module = parse(path), ".".join(path.relative_to(ROOT).with_suffix("").parts)
            names |= known.intersection(private_attributes(tree))
            names.update(private_imports(tree, library), inherited_names(tree, module, library))
        found |= {(path.relative_to(ROOT / "wukong").as_posix(), name) for name in names}
    return found


# -- tests --


def test_every_listed_part_exists(library: str, owners: dict[str, object]) -> None:
    assert [part for part in listed_parts(library) if not has_part(owners[part.owner], part.name)] == []


def test_the_library_still_uses_what_we_override_or_assign(library: str, owners: dict[str, object]) -> None:
    unused = []
    for part in listed_parts(library):
        owner = owners[part.owner]
        is_ours = any(part.name in assigned_names(parse(ROOT / "wukong" / module)) for module in part.modules)
        if is_ours and not isinstance(owner, set | str):
            callers = calling_modules(library, part.owner, owner)
            if not any(part.name in names_referenced_by(caller) for caller in callers):
                unused.append(part)
    assert unused == []


@pytest.mark.parametrize("library", ["pysyncobj"], indirect=True)
def test_the_kinds_of_log_entries_have_the_numbers_of_pysyncobj(owners: dict[str, object]) -> None:
    kinds = owners["_COMMAND_TYPE"]
    assert (kinds.REGULAR, kinds.NO_OP, kinds.MEMBERSHIP) == (log.REGULAR, log.NO_OP, log.MEMBERSHIP)


def test_we_still_use_every_listed_name(library: str) -> None:
    def is_used(part: Part) -> bool:
        source = "".join((ROOT / "wukong" / module).read_text() for module in part.modules)
        return not part.name.isidentifier() or re.search(rf"\b(_SyncObj)?{part.name}\b", source) is not None

    assert [part for part in listed_parts(library) if not is_used(part)] == []


def test_every_private_part_that_we_use_is_listed(library: str) -> None:
    listed = {(module, part.name) for part in listed_parts(library) for module in part.modules}
    assert sorted(used_parts(library) - listed) == []
