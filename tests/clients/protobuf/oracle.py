"""Usage: oracle.py COUNT. Prints a JSON line for each seed: two versions of a schema, and what Google's Protobuf loses between them."""
import base64
import copy
import json
import random
import sys

from google.protobuf import descriptor_pb2, descriptor_pool, message, message_factory

Field = descriptor_pb2.FieldDescriptorProto
TYPES = [kind for kind in Field.Type.values() if kind != Field.TYPE_GROUP]
MESSAGES, ONEOFS = ["A", "B"], [None, None, None, "x", "y"]
VALUES = {Field.TYPE_STRING: "é", Field.TYPE_BYTES: b"\xff", Field.TYPE_BOOL: True}


def random_field(draw, is_proto3):
    labels = [Field.LABEL_OPTIONAL] * 4 + [Field.LABEL_REPEATED] * 2 + [Field.LABEL_REQUIRED] * (not is_proto3)
    kind = draw.choice([*TYPES, Field.TYPE_STRING, Field.TYPE_BYTES, Field.TYPE_MESSAGE])
    return {"type": kind, "message": draw.choice(MESSAGES), "label": draw.choice(labels), "oneof": draw.choice(ONEOFS)}


def mutate(draw, messages, is_proto3):
    fields, number, new = messages[draw.choice(MESSAGES)], draw.randint(1, 5), random_field(draw, is_proto3)
    if number not in fields:
        fields[number] = new
    elif part := draw.choice([None, *new]):
        fields[number][part] = new[part]
    else:
        del fields[number]


def descriptor(messages, is_proto3):
    file = descriptor_pb2.FileDescriptorProto(name="m.proto", syntax="proto3" if is_proto3 else "proto2")
    file.enum_type.add(name="E", value=[{"name": "ZERO", "number": 0}, {"name": "ONE", "number": 1}])
    for name, fields in messages.items():
        proto, oneofs = file.message_type.add(name=name), []
        for number, field in sorted(fields.items(), key=lambda item: item[1]["oneof"] or ""):
            added = proto.field.add(name=f"f{number}", number=number, type=field["type"], label=field["label"])
            if field["type"] in (Field.TYPE_MESSAGE, Field.TYPE_ENUM):
                added.type_name = ".E" if field["type"] == Field.TYPE_ENUM else "." + field["message"]
            if field["oneof"]:
                oneofs += [field["oneof"]] * (field["oneof"] not in oneofs)
                added.label, added.oneof_index = Field.LABEL_OPTIONAL, oneofs.index(field["oneof"])
        proto.oneof_decl.extend(descriptor_pb2.OneofDescriptorProto(name=one) for one in oneofs)
    return file


def first_class(file):
    pool = descriptor_pool.DescriptorPool()
    pool.Add(file)
    return message_factory.GetMessageClass(pool.FindMessageTypeByName(MESSAGES[0]))


def fill(draw, record, depth):
    for field in record.DESCRIPTOR.fields:
        if (draw.random() < 0.3 and not field.is_required) or (field.message_type and depth == 0):
            continue
        value = VALUES.get(field.type, draw.choice([1, 7]) if field.type != Field.TYPE_ENUM else 1)
        if field.message_type:
            inner = getattr(record, field.name).add() if field.is_repeated else getattr(record, field.name)
            inner.SetInParent()
            fill(draw, inner, depth - 1)
        elif field.is_repeated:
            getattr(record, field.name).append(value)
        else:
            setattr(record, field.name, value)
    return record


def loss(reader, written):
    """Why the reader fails, or the first field that it knows and does not see."""
    try:
        read = reader.FromString(written.SerializeToString())
    except message.DecodeError as error:
        return str(error)
    if not read.IsInitialized():
        return "a required field is missing"
    # In proto2, a number that an enum lacks is kept among the unknown fields.
    known = {field.number for field in reader.DESCRIPTOR.fields if not field.enum_type}
    seen = {field.number for field, _ in read.ListFields()}
    return next((f"{field.name} is lost" for field, _ in written.ListFields() if field.number in known and field.number not in seen), None)


def case(seed):
    draw = random.Random(seed)
    is_proto3 = draw.random() < 0.5
    old = {name: {number: random_field(draw, is_proto3) for number in draw.sample(range(1, 6), 3)} for name in MESSAGES}
    new = copy.deepcopy(old)
    for _ in range(draw.randint(1, 3)):
        mutate(draw, new, is_proto3)
    files = [descriptor(one, is_proto3) for one in (old, new)]
    writer, reader = map(first_class, files)
    records = [record for record in (fill(draw, writer(), 2) for _ in range(20)) if record.IsInitialized()]
    texts = [base64.b64encode(file.SerializeToString()).decode() for file in files]
    return {"writer": texts[0], "reader": texts[1], "loss": next(filter(None, (loss(reader, record) for record in records)), None)}


if __name__ == "__main__":
    for seed in range(int(sys.argv[1])):
        print(json.dumps(case(seed)))
