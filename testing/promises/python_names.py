"""Lists the public names of a Python package, one fact per line.

The package is parsed, not imported, so its native extension need not be built.
"""

import argparse
import ast
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple


class Definition(NamedTuple):
    """A statement that binds a name, and the module that contains the statement."""

    module: str
    node: ast.stmt


def is_public(name: str) -> bool:
    """Whether a name is public. Special names such as `__enter__` are."""
    return not name.startswith("_") or (name.endswith("__") and name not in ("__all__", "__slots__"))


def bound_names(node: ast.stmt) -> list[str]:
    """The names that a definition or an assignment binds."""
    if isinstance(node, (ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef)):
        return [node.name]
    if not isinstance(node, (ast.Assign, ast.AnnAssign)):
        return []
    if isinstance(node.value, ast.Call) and ast.unparse(node.value.func) == "TypeVar":
        return []
    targets = node.targets if isinstance(node, ast.Assign) else [node.target]
    return [name.id for target in targets for name in ast.walk(target) if isinstance(name, ast.Name)]


class Package:
    """The parsed modules of a package."""

    def __init__(self, root: Path) -> None:
        """Parses every module below `root`."""
        self.definitions: dict[str, dict[str, ast.stmt]] = {}
        self.imports: dict[str, dict[str, tuple[str, str]]] = {}
        for file in sorted(root.rglob("*.py")):
            parts = file.relative_to(root.parent).with_suffix("").parts
            module = ".".join(parts).removesuffix(".__init__")
            self.definitions[module], self.imports[module] = {}, {}
            for node in ast.parse(file.read_text(encoding="utf-8")).body:
                self.definitions[module].update(dict.fromkeys(bound_names(node), node))
                if isinstance(node, ast.ImportFrom):
                    source = ".".join(filter(None, [*parts[: -node.level], node.module]))
                    self.imports[module].update(
                        {alias.asname or alias.name: (source, alias.name) for alias in node.names}
                    )

    def resolve(self, module: str, name: str) -> Definition | None:
        """Follows imports to the definition of a name. Returns None if the definition is outside the package."""
        if name in self.definitions.get(module, {}):
            return Definition(module, self.definitions[module][name])
        source = self.imports.get(module, {}).get(name)
        return self.resolve(*source) if source and source != (module, name) else None

    def entries(self, with_imports: bool) -> Iterator[str]:
        """The entries of all public modules."""
        for module, definitions in self.definitions.items():
            if not all(map(is_public, module.split("."))):
                continue
            yield module
            names = set(definitions)
            exported = definitions.get("__all__")
            if isinstance(exported, (ast.Assign, ast.AnnAssign)) and exported.value:
                names.update(ast.literal_eval(exported.value))
            if with_imports:
                names.update(self.imports[module])
            for name in filter(is_public, names):
                if definition := self.resolve(module, name):
                    yield from self.describe(f"{module}.{name}", definition)

    def describe(self, path: str, definition: Definition) -> Iterator[str]:
        """The entries of one name."""
        yield path
        node = definition.node
        if isinstance(node, ast.ClassDef):
            yield from (f"{path} inherits {base}" for base in self.ancestors(definition.module, node))
            for name, member in self.members(definition.module, node).items():
                if is_public(name):
                    yield from self.describe(f"{path}.{name}", member)
            if any(ast.unparse(base) == "NamedTuple" for base in node.bases):
                fields = [name for item in node.body if isinstance(item, ast.AnnAssign) for name in bound_names(item)]
                # Programs unpack named tuples, so a new field is a break too.
                yield f"{path} fields {', '.join(fields)}"
        elif isinstance(node, (ast.FunctionDef, ast.AsyncFunctionDef)):
            decorators = [ast.unparse(decorator) for decorator in node.decorator_list]
            if any(decorator.endswith(".setter") for decorator in decorators):
                yield f"{path} is writable"
            elif "property" not in decorators:
                yield f"{path} is {'async' if isinstance(node, ast.AsyncFunctionDef) else 'sync'}"
                yield from self.parameters(path, definition.module, node.args)
        elif isinstance(node, (ast.Assign, ast.AnnAssign)) and isinstance(node.value, ast.Constant):
            yield f"{path} = {node.value.value!r}"

    def ancestors(self, module: str, node: ast.ClassDef) -> Iterator[str]:
        """The names of a class's public base classes, direct or not."""
        if node.type_params:
            yield f"Generic[{', '.join(map(ast.unparse, node.type_params))}]"
        for name in map(ast.unparse, node.bases):
            base = self.resolve(module, name)
            if is_public(name) and (base is None or "._" not in base.module or name.endswith("Error")):
                yield name
            if base and isinstance(base.node, ast.ClassDef):
                yield from self.ancestors(base.module, base.node)

    def members(self, module: str, node: ast.ClassDef) -> dict[str, Definition]:
        """The methods and attributes of a class, including those inherited within the package."""
        members: dict[str, Definition] = {}
        for expression in reversed(node.bases):
            base = self.resolve(module, ast.unparse(expression).partition("[")[0])
            if base and isinstance(base.node, ast.ClassDef):
                members.update(self.members(base.module, base.node))
        for child in ast.walk(node):
            if (
                isinstance(child, ast.Attribute)
                and isinstance(child.ctx, ast.Store)
                and ast.unparse(child.value) == "self"
            ):
                members.setdefault(child.attr, Definition(module, ast.Pass()))
        for item in node.body:
            members.update(dict.fromkeys(bound_names(item), Definition(module, item)))
        return members

    def parameters(self, path: str, module: str, arguments: ast.arguments) -> Iterator[str]:
        """The names, positions and literal defaults of a function's parameters."""
        positional = [item for item in arguments.posonlyargs + arguments.args if item.arg not in ("self", "cls")]
        defaults: list[ast.expr | None] = [None] * (len(positional) - len(arguments.defaults))
        defaults += [*arguments.defaults, *arguments.kw_defaults]
        # Python calls special methods positionally, so their parameter names are not public.
        is_special = path.endswith("__") and not path.endswith("__init__")
        for index, (parameter, default) in enumerate(zip(positional + arguments.kwonlyargs, defaults, strict=True)):
            name = str(index + 1) if is_special else parameter.arg
            yield f"{path} parameter {name}"
            if index < len(positional) and not is_special:
                yield f"{path} parameter {name} at position {index + 1}"
            if default is None:
                yield f"{path} requires {name}"
            else:
                yield f"{path} parameter {name} is optional"
                if isinstance(default, (ast.Constant, ast.UnaryOp)):
                    yield f"{path} parameter {name} defaults to {ast.unparse(default)}"
        if arguments.vararg:
            yield f"{path} parameter *args"
        if arguments.kwarg:
            annotation = ast.unparse(arguments.kwarg.annotation) if arguments.kwarg.annotation else ""
            keywords = self.resolve(module, annotation.removeprefix("Unpack[").removesuffix("]"))
            if keywords and isinstance(keywords.node, ast.ClassDef):
                yield from (f"{path} parameter {name}" for name in self.members(keywords.module, keywords.node))
            else:
                yield f"{path} parameter **kwargs"


def main() -> None:
    """Prints the sorted entries."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("package", type=Path, help="the directory of the package")
    parser.add_argument("--with-imports", action="store_true", help="also list names imported from within the package")
    arguments = parser.parse_args()
    print("\n".join(sorted(set(Package(arguments.package).entries(arguments.with_imports)))))


if __name__ == "__main__":
    main()
