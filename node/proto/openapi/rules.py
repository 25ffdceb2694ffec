"""Turns the rules of rules.yaml into the keywords of JSON Schema. That file explains their words."""

import ast
import functools
import pathlib
import re

import yaml
from google.protobuf.descriptor import Descriptor, FieldDescriptor, OneofDescriptor

HERE = pathlib.Path(__file__).resolve().parent
NODE = HERE.parents[1]
SOURCE = yaml.safe_load((HERE / "rules.yaml").read_text(encoding="utf-8"))
TYPES, MESSAGES = SOURCE["types"], SOURCE["messages"]
BY_NAME = {"page_size": "any", "page_token": "page_token"}
# The fields that only nodes set. No request is described with them.
OUTPUT_ONLY = {"Repost.original"}
WORDS = {"any", "required", "nonempty", "type", "min", "max", "items", "except", "with"}
ARITHMETIC = {ast.Add: int.__add__, ast.Sub: int.__sub__, ast.Mult: int.__mul__, ast.LShift: int.__lshift__}


class RuleError(Exception):
    """A rule or an example is missing or wrong."""


def short_name(descriptor) -> str:
    return descriptor.full_name.partition(".v1.")[2]


def input_fields(message: Descriptor) -> list[FieldDescriptor]:
    return [field for field in message.fields if short_name(field) not in OUTPUT_ONLY]


def is_map(field: FieldDescriptor) -> bool:
    return field.message_type is not None and field.message_type.GetOptions().map_entry


def oneofs(message: Descriptor) -> list[OneofDescriptor]:
    """Returns the oneofs, without those that protoc makes for `optional`."""
    return [oneof for oneof in message.oneofs if not oneof.name.startswith("_")]


@functools.cache
def limit(text: str) -> int:
    """Returns a number, or the value of a constant in the node's code."""
    if re.fullmatch(r"-?\d+", text):
        return int(text)
    if text.endswith("-1"):
        return limit(text.removesuffix("-1")) - 1
    file, _, name = text.rpartition(":")
    for files in [file] if file else ["proto/src/limits.rs", "types/src/*.rs", "core/src/**/*.rs"]:
        code = "".join(path.read_text(encoding="utf-8") for path in NODE.glob(files))
        found = re.findall(rf"^(?:pub\S* )?const {name}: \w+ = ([^;]+);", code, re.MULTILINE)
        values = {evaluate(ast.parse(one, mode="eval").body) for one in found}
        if len(values) == 1:
            return values.pop()
    raise RuleError(f"the node has no constant {text}, or several; write FILE:NAME")


def evaluate(expression: ast.expr) -> int:
    match expression:
        case ast.Constant(value):
            return value
        case ast.Name(name):
            return limit(name)
        case ast.BinOp(left, operator, right) if type(operator) in ARITHMETIC:
            return ARITHMETIC[type(operator)](evaluate(left), evaluate(right))
    raise RuleError(f"cannot compute the limit {ast.unparse(expression)}; give the constant a plain value")


def pattern(name: str) -> str:
    """Returns the pattern of a type, with the limits and patterns that it names."""

    def named(found: re.Match) -> str:
        return pattern(found[1]) if found[1] in TYPES else str(limit(found[1]))

    return re.sub(r"<([\w/.:]+)>", named, TYPES[name]["pattern"])


def parse(rule: str) -> dict[str, str]:
    words = {}
    for word in rule.split():
        key, _, value = word.partition("=")
        if word in TYPES:
            words |= parse(TYPES[word]) if isinstance(TYPES[word], str) else {"type": word}
        elif key in WORDS:
            words[key] = value
        else:
            raise RuleError(f"the rule '{rule}' has the unknown word '{word}'")
    return words


def default_rule(field: FieldDescriptor) -> str | None:
    """Returns the rule of a field that has nothing to decide."""
    is_choice = field.message_type is not None and field.containing_oneof is not None
    return "any" if is_choice or field.type == field.TYPE_BOOL else BY_NAME.get(field.name)


def rule_of(field: FieldDescriptor) -> dict[str, str]:
    return parse(MESSAGES.get(short_name(field.containing_type), {}).get(field.name) or default_rule(field))


def check_complete(messages: list[Descriptor]) -> None:
    """Fails if a part of a request has no rule, or a rule has no such part."""
    known, needed = set(), set()
    for message in messages:
        name = short_name(message)
        parts = [field for field in input_fields(message) if not default_rule(field)] + oneofs(message)
        needed |= {f"{name}.{part.name}" for part in parts}
        known |= {f"{name}.{part}" for part in ["forms", *message.fields_by_name, *message.oneofs_by_name]}
    given = {f"{name}.{part}" for name, rules in MESSAGES.items() for part in rules}
    if missing := sorted(needed - given):
        raise RuleError(f"rules.yaml has no rule for {', '.join(missing)}; say what nodes demand, or write `any`")
    if unknown := sorted(given - known):
        raise RuleError(f"rules.yaml has rules for {', '.join(unknown)}, which no request has; delete them")


def is_text(field: FieldDescriptor) -> bool:
    return field.type in (field.TYPE_STRING, field.TYPE_BYTES)


def enum_values(field: FieldDescriptor, names: str) -> list[str]:
    if unknown := set(names.split(",")) - set(field.enum_type.values_by_name):
        raise RuleError(f"{short_name(field)} has no values {sorted(unknown)}")
    return names.split(",")


def not_default(field: FieldDescriptor) -> dict:
    """The keywords of a value that is not 0, empty or unspecified."""
    if field.is_repeated:
        return {"minProperties" if is_map(field) else "minItems": 1}
    if field.message_type:
        return {}
    if field.enum_type:
        return {"not": {"enum": [field.enum_type.values[0].name]}}
    if field.type == field.TYPE_BOOL:
        return {"enum": [True]}
    return {"minLength" if is_text(field) else "minimum": 1}


def default(field: FieldDescriptor) -> dict:
    """The keywords of a value that nodes take for an absent one."""
    if field.is_repeated:
        return {"maxProperties" if is_map(field) else "maxItems": 0}
    if field.enum_type:
        return {"enum": [field.enum_type.values[0].name]}
    return {"maxLength": 0} if is_text(field) else {"enum": [False if field.type == field.TYPE_BOOL else 0]}


def form(message: Descriptor, text: str) -> dict:
    required, absent, properties = [], [], {}
    for word in text.split():
        name, _, values = word.removeprefix("-").partition("=")
        if (field := message.fields_by_name.get(name)) is None:
            raise RuleError(f"a form of {short_name(message)} has the unknown field {name}")
        among = values and {"enum": enum_values(field, values)}
        if not word.startswith("-"):
            required.append(name)
            properties[name] = among or not_default(field)
        elif among:
            properties[name] = {"not": among}
        elif field.has_presence:
            absent.append(name)
        else:
            properties[name] = default(field)
    schema = {
        "required": required,
        "properties": {name: keywords for name, keywords in properties.items() if keywords},
        "not": absent and {"anyOf": [{"required": [name]} for name in absent]},
    }
    return {keyword: value for keyword, value in schema.items() if value}


def value_keywords(field: FieldDescriptor) -> dict:
    """The keywords of a field's value, or of each value of a list or a map."""
    rule, keywords = rule_of(field), {}
    is_needed = not field.is_repeated and ("required" in rule or "nonempty" in rule)
    if is_needed:
        keywords |= not_default(field)
    value = field.message_type.fields_by_name["value"] if is_map(field) else field
    if "max" in rule:
        size = limit(rule["max"])
        # Base64 has four characters for three bytes.
        size = (size + 2) // 3 * 4 if value.type == value.TYPE_BYTES else size
        keywords["maxLength" if is_text(value) else "maximum"] = size
    if "min" in rule:
        least = limit(rule["min"])
        has_gap = least > 1 and not is_needed
        keywords |= {"minimum": 0, "not": {"minimum": 1, "maximum": least - 1}} if has_gap else {"minimum": least}
    if "except" in rule:
        excluded = keywords.get("not", {}).get("enum", [])
        keywords["not"] = {"enum": excluded + enum_values(field, rule["except"])}
    if "with" in rule:
        keywords["allOf"] = [{"anyOf": [form(field.message_type, rule["with"])]}]
    if "type" in rule:
        keywords |= TYPES[rule["type"]]
        if "pattern" in keywords:
            # An empty text means an absent field, but not in a list.
            empty = "" if is_needed or field.is_repeated else "?"
            keywords["pattern"] = f"^({pattern(rule['type'])}){empty}$"
    return keywords


def list_keywords(field: FieldDescriptor) -> dict:
    """The keywords of a list or a map."""
    rule = rule_of(field)
    keywords = not_default(field) if "required" in rule else {}
    if "items" in rule:
        keywords["maxProperties" if is_map(field) else "maxItems"] = limit(rule["items"])
    return keywords


def message_keywords(message: Descriptor) -> dict:
    """The keywords that say which fields a message has."""
    rules, conditions = MESSAGES.get(short_name(message), {}), []
    for oneof in oneofs(message):
        choices = [{"required": [field.name]} for field in oneof.fields]
        if "required" not in parse(rules[oneof.name]):
            choices = [*choices, {"not": {"anyOf": choices}}]
        conditions.append({"oneOf": choices})
    if "forms" in rules:
        conditions.append({"anyOf": [form(message, text) for text in rules["forms"]]})
    required = [field.name for field in input_fields(message) if "required" in rule_of(field)]
    # Generators make types that are hard to use from `oneOf` and `anyOf`, unless these are in `allOf`.
    keywords = {"required": required, "allOf": conditions}
    return {keyword: value for keyword, value in keywords.items() if value}
