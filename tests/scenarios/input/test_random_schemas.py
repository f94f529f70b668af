"""Records of random schemas have the values that Google's Protobuf library and fastavro read from them."""

import io
import itertools
import json
import random

import fastavro
from google.protobuf.descriptor import FieldDescriptor

from forms import sizes
from mock_registry import MockRegistry, avro_record, compile_protobuf, serialize_avro
from one_view import read_back

INTEGERS = ["int32", "int64", "sint32", "sint64", "sfixed64"]
NAMES = ["a", "b", "c", "d", "e"]
KEYS = {
    FieldDescriptor.TYPE_STRING: ["x", "y"],
    FieldDescriptor.TYPE_BOOL: [True, False],
    FieldDescriptor.TYPE_INT32: [7],
}


def proto_message(draw, name, known, depth):
    """Messages share the names and numbers of their fields, so that one that is taken for another has other values."""
    parts = [proto_message(draw, f"{name}.N{at}", known, depth - 1) for at in range(draw.randint(0, 2) if depth else 0)]
    members = []
    for field, number in zip(NAMES, draw.sample(range(1, 9), len(NAMES)), strict=True):
        kind = draw.choice([draw.choice(INTEGERS), "string", f".{draw.choice(known)}"])
        key = draw.choice(["string", "bool", "int32"])
        form = draw.choice([kind, f"optional {kind}", f"repeated {kind}", f"map<{key}, {kind}>", None])
        (parts if form else members).append(f"{form or kind} {field} = {number};")
    parts += [f"oneof choice {{ {' '.join(members)} }}"] if members else []
    draw.shuffle(parts)
    known.append(name)
    return f"message {name.split('.')[-1]} {{ {' '.join(parts)} }}"


def fill(draw, message, depth=2):
    def scalar(field):
        return draw.choice(["", "é", "text"]) if field.type == field.TYPE_STRING else draw.randint(-500, 500)

    for field in message.DESCRIPTOR.fields:
        value = getattr(message, field.name)
        if draw.random() < 0.2 or field.message_type and not depth:
            continue
        if field.message_type and field.message_type.GetOptions().map_entry:
            key, item = field.message_type.fields
            for it in KEYS[key.type]:
                fill(draw, value[it], depth - 1) if item.message_type else value.update({it: scalar(item)})
        elif field.is_repeated:
            for _ in range(2):
                fill(draw, value.add(), depth - 1) if field.message_type else value.append(scalar(field))
        elif field.message_type:
            value.SetInParent()
            fill(draw, value, depth - 1)
        else:
            setattr(message, field.name, scalar(field))
    return message


def leaves(value, path=()):
    """Each scalar with its path."""
    if hasattr(value, "DESCRIPTOR"):
        fields = [it.name for it in value.DESCRIPTOR.fields if not it.has_presence or value.HasField(it.name)]
        value = {name: getattr(value, name) for name in fields}
    if value is None or isinstance(value, int | str):
        return {} if value is None else {path: value}
    items = [(str(key).lower(), it) for key, it in value.items()] if hasattr(value, "items") else enumerate(value)
    return {found: leaf for step, it in items for found, leaf in leaves(it, (*path, step)).items()}


def assert_values(servers, draw, payloads, values, *flags, named=None, **source):
    """`values` has the leaves of each payload. Paths that lead to something else in some record are left out."""
    paths = {path for found in values for path in found}
    paths -= {path[:length] for path in paths for length in range(len(path))}
    paths = draw.sample(sorted(paths, key=str), min(len(paths), 40))
    fields = {f"f{at}": {"path": list(path), "type": "text"} for at, path in enumerate(paths)}
    result = read_back(
        servers, fields | {name: it[0] for name, it in (named or {}).items()}, payloads, *flags, **source
    )
    assert "dead_lettered 0" in result.messages, result.messages
    compared = 0
    for at, path in enumerate(paths):
        for served, found in zip(result.column(f"f{at}"), values, strict=True):
            if path in found:
                assert served == str(found[path]), (path, result.messages)
                compared += 1
    for name, (_, expected) in (named or {}).items():
        assert result.column(name) == expected
    return compared


@sizes("seeds", 25, soak=1000)
def test_protobuf_with_maps_nested_messages_oneofs_and_imports(servers, seeds):
    registry, compared = MockRegistry(servers), 0
    for seed in range(seeds):
        print("seed", seed)
        draw, known = random.Random(seed), ["google.type.Money"]
        head = 'syntax = "proto3"; import "google/type/money.proto";'
        imported = f"{head} package other; {proto_message(draw, 'other.Part', known, 0)}"
        own = " ".join(proto_message(draw, f"shop.M{at}", known, 2) for at in range(2))
        kind = compile_protobuf(servers, imported, f'{head} package shop; import "0.proto"; {own}')
        messages = [fill(draw, kind(name)()) for name in known[2:]]
        choices = [it.WhichOneof("choice") if "choice" in it.DESCRIPTOR.oneofs_by_name else None for it in messages]
        named = {"kind": ({"from": "schema"}, known[2:]), "choice": ({"from": "schema", "path": "choice"}, choices)}
        payloads = [registry.serialize(it) for it in messages]
        values = [leaves(type(it).FromString(it.SerializeToString())) for it in messages]
        compared += assert_values(servers, draw, payloads, values, *registry.flags, named=named, format="protobuf")
    assert compared > 20 * seeds


def avro_type(draw, numbers, depth):
    """A type, and the same type after some of its fields were renamed."""
    match draw.choice(["long", "string"] + ["record", "union", "array", "map"] * bool(depth)):
        case "record":
            return avro_records(draw, numbers, depth - 1)
        case "union":
            branches = [avro_records(draw, numbers, depth - 1) for _ in range(draw.randint(0, 2))] + [
                ("null", "null"),
                ("long", "long"),
            ]
            draw.shuffle(branches)
            return tuple(map(list, zip(*branches, strict=True)))
        case "array" | "map" as kind:
            return tuple(
                {"type": kind, "items" if kind == "array" else "values": it}
                for it in avro_type(draw, numbers, depth - 1)
            )
        case scalar:
            return scalar, scalar


def avro_records(draw, numbers, depth):
    name, old, new = f"shop.R{next(numbers)}", {}, {}
    for field in draw.sample(NAMES, 3):
        old[field], renamed = avro_type(draw, numbers, depth)
        new |= draw.choice([{field: renamed}, {f"new_{field}": {"type": renamed, "aliases": [field]}}])
    return avro_record(name, **old), avro_record(name, **new)


def avro_value(draw, schema):
    match schema:
        case list():
            branch = draw.choice(schema)
            return (branch["name"], avro_value(draw, branch)) if isinstance(branch, dict) else avro_value(draw, branch)
        case {"fields": fields}:
            return {field["name"]: avro_value(draw, field["type"]) for field in fields}
        case {"items": item}:
            return [avro_value(draw, item) for _ in range(draw.randint(0, 2))]
        case {"values": item}:
            return {key: avro_value(draw, item) for key in "xy"}
    return {"null": None, "long": draw.randint(-(2**63), 2**63 - 1), "string": draw.choice(["", "é", "text"])}[schema]


@sizes("seeds", 40, soak=2000)
def test_avro_with_unions_and_aliases(servers, seeds):
    """Renaming changes no byte, so a record of the new schema has the values that the old schema reads from it."""
    compared = 0
    for seed in range(seeds):
        print("seed", seed)
        draw, numbers = random.Random(seed), itertools.count()
        old, new = map(list, zip(*(avro_records(draw, numbers, 3) for _ in range(2)), strict=True))
        records = [avro_value(draw, old) for _ in range(12)]
        payloads = [serialize_avro(old, it, 1 + at % 2) for at, it in enumerate(records)]
        values = [leaves(fastavro.schemaless_reader(io.BytesIO(it[5:]), old)) for it in payloads]
        named = {"kind": ({"from": "schema"}, [name for name, _ in records])}
        form = {"avro": {"schemas": {"1": json.dumps(old), "2": json.dumps(new)}}}
        compared += assert_values(servers, draw, payloads, values, named=named, format=form)
    assert compared > 20 * seeds
