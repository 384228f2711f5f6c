import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.*;
import java.io.*;
import java.math.*;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.time.*;
import java.util.*;
import java.util.function.Function;
import java.util.regex.Pattern;
import org.apache.avro.*;
import org.apache.avro.generic.*;
import org.apache.avro.io.*;

/**
 * Usage: Oracle FIRST_SEED COUNT. Prints groups of schemas with what Apache Avro makes of them, one JSON line each:
 * first the schemas of Avro's own tests, then one random pair for each seed.
 */
public class Oracle {
  static final ObjectMapper JSON = new ObjectMapper();
  static final PrintStream OUT = new PrintStream(System.out, false, StandardCharsets.UTF_8);
  static final String[] PRIMITIVES = {"null", "boolean", "int", "long", "float", "double", "bytes", "string"};
  /** Some are also names of union branches. */
  static final String[] KEYS = {"a", "b", "c", "d", "größe", "string", "map", "int", "null", "T1"};

  final Random random;
  final List<String> names = new ArrayList<>();
  /** Texts that the readable JSON of the current value must contain. */
  ArrayNode shows;

  Oracle(long seed) {
    random = new Random(new SplittableRandom(seed).nextLong());
  }

  public static void main(String[] arguments) throws Exception {
    List<String> published = new ArrayList<>();
    for (var field : TestSchemas.class.getDeclaredFields()) {
      field.setAccessible(true);
      if (field.get(null) instanceof Schema schema) published.add(schema.toString());
    }
    var cases = new String(Oracle.class.getResourceAsStream("/share/test/data/schema-tests.txt").readAllBytes());
    Pattern.compile("(?ms)^<<INPUT(.*?)^(INPUT|<<canonical)").matcher(cases).results().forEach(m -> published.add(m.group(1)));
    new Oracle(0).print("published", null, published);

    long first = Long.parseLong(arguments[0]);
    for (long seed = first; seed < first + Long.parseLong(arguments[1]); seed++) new Oracle(seed).pair("seed " + seed);
    OUT.flush();
  }

  void pair(String label) throws IOException {
    String reference = chance(5) ? record("", 1).toString() : null;
    try {
      if (reference != null) new Schema.Parser().parse(reference);
    } catch (RuntimeException invalid) {
      reference = null;
      names.clear();
    }
    ArrayNode holder = JSON.createArrayNode().add(chance(4) ? type("", 3) : record("", 3));
    String original = "// before\n" + holder.get(0).toPrettyString();
    for (int i = random.nextInt(3); i >= 0; i--) mutate(holder);
    print(label, reference, List.of(original, "/* after */" + holder.get(0)));
  }

  @SuppressWarnings("deprecation")
  void print(String label, String reference, List<String> texts) throws IOException {
    ObjectNode group = JSON.createObjectNode().put("label", label).put("reference", reference);
    List<Schema> parsed = new ArrayList<>();
    for (String text : texts) {
      ObjectNode entry = group.withArray("schemas").addObject().put("text", text).put("valid", false);
      Schema schema = null;
      try {
        for (boolean checkDefaults : List.of(false, true)) {
          Schema.Parser parser = new Schema.Parser();
          if (reference != null) parser.parse(reference);
          var referenced = parser.getTypes().values();
          schema = parser.setValidateDefaults(checkDefaults).parse(text);
          entry.put("canonical", schema.toString(referenced, false)).put("valid", checkDefaults);
        }
      } catch (RuntimeException | StackOverflowError refused) {
        entry.put("error", refused.toString());
      }
      if (schema == null) continue;
      parsed.add(schema);
      payload(schema, entry);
    }
    ArrayNode verdicts = group.putArray("verdicts");
    for (Schema reader : parsed) for (Schema writer : parsed) verdicts.addPOJO(kinds(reader, writer));
    ArrayNode failures = group.putArray("failures");
    for (Schema reader : parsed) for (Schema writer : parsed) failures.add(failure(reader, writer));
    OUT.println(group);
  }

  /** Why Avro's reader fails on one of the writer's records, or null. */
  String failure(Schema reader, Schema writer) throws IOException {
    if (!Set.of().equals(kinds(reader, writer))) return null;
    // In a union it tries each record on the writer's, and fails on a bad default of one that it would not have chosen.
    boolean triesOthers = hasUnionOfRecords(reader, new HashSet<>());
    shows = JSON.createArrayNode();
    for (int i = 0; i < 10; i++) {
      byte[] payload;
      try {
        payload = write(writer, value(writer, 0), out -> EncoderFactory.get().binaryEncoder(out, null));
      } catch (NoSuchElementException endless) {
        continue;
      }
      // Avro cannot read some schemas at all, whatever has changed.
      if (read(writer, writer, payload) != null) continue;
      String failure = read(reader, writer, payload);
      // Its guard against huge collections takes the size of an item from the reader's schema, and so refuses valid data.
      if (failure == null || failure.contains("Collection claims")) continue;
      if (!triesOthers || !failure.matches("(?s).*(default|symbol set|StackOverflow).*")) return failure;
    }
    return null;
  }

  static boolean hasUnionOfRecords(Schema schema, Set<String> seen) {
    return switch (schema.getType()) {
      case ARRAY -> hasUnionOfRecords(schema.getElementType(), seen);
      case MAP -> hasUnionOfRecords(schema.getValueType(), seen);
      case RECORD -> seen.add(schema.getFullName()) && schema.getFields().stream().anyMatch(field -> hasUnionOfRecords(field.schema(), seen));
      case UNION -> schema.getTypes().stream().filter(branch -> branch.getType() == Schema.Type.RECORD).count() > 1
          || schema.getTypes().stream().anyMatch(branch -> hasUnionOfRecords(branch, seen));
      default -> false;
    };
  }

  static String read(Schema reader, Schema writer, byte[] payload) {
    try {
      new GenericDatumReader<>(writer, reader).read(null, DecoderFactory.get().binaryDecoder(payload, null));
      return null;
    } catch (IOException | RuntimeException | StackOverflowError failure) {
      return failure.toString();
    }
  }

  /** Null if Avro throws, which it does for a field whose aliases match twice. */
  static Set<String> kinds(Schema reader, Schema writer) {
    Set<String> kinds = new TreeSet<>();
    try {
      for (var found : SchemaCompatibility.checkReaderWriterCompatibility(reader, writer).getResult().getIncompatibilities()) {
        kinds.add(found.getType().name());
      }
    } catch (AvroRuntimeException ambiguous) {
      return null;
    }
    return kinds;
  }

  // Schemas

  JsonNode type(String namespace, int depth) throws IOException {
    ObjectNode object = JSON.createObjectNode();
    return switch (random.nextInt(depth > 0 ? 14 : 7)) {
      case 0 -> decorate(object.put("type", pick(PRIMITIVES)));
      case 1 -> TextNode.valueOf(names.isEmpty() ? "int" : names.get(random.nextInt(names.size())));
      case 2 -> {
        named(object.put("type", "enum"), namespace);
        object.set("symbols", json("['A']", "['A','B']", "['C','B','A']"));
        yield chance(3) ? object.put("default", "A") : object;
      }
      case 3 -> {
        if (chance(2)) named(object.put("type", "fixed").put("size", pick(0, 2, 16, 20)), namespace);
        else object.put("type", "bytes");
        yield object.put("logicalType", pick("decimal", "decimal", "uuid")).put("precision", pick(4, 18, 38)).put("scale", pick(0, 2, 9));
      }
      case 4 -> object.put("type", pick("int", "long")).put("logicalType",
          pick("date", "time-millis", "time-micros", "timestamp-millis", "timestamp-nanos", "local-timestamp-micros"));
      case 7 -> decorate(object.put("type", "array")).set("items", type(namespace, depth - 1));
      case 8 -> decorate(object.put("type", "map")).set("values", type(namespace, depth - 1));
      case 9, 10 -> record(namespace, depth);
      case 11, 12, 13 -> {
        ArrayNode union = JSON.createArrayNode();
        Set<String> seen = new HashSet<>();
        for (int i = random.nextInt(4); i >= 0; i--) {
          int defined = names.size();
          JsonNode branch = chance(4) ? TextNode.valueOf("null") : type(namespace, depth - 1);
          if (!branch.isArray() && (branch.has("name") || seen.add(branch.path("type").asText(branch.asText())))) union.add(branch);
          else names.subList(defined, names.size()).clear();
        }
        yield union;
      }
      default -> TextNode.valueOf(pick(PRIMITIVES));
    };
  }

  JsonNode record(String enclosing, int depth) throws IOException {
    ObjectNode record = JSON.createObjectNode().put("type", chance(20) ? "error" : "record");
    String namespace = named(record, enclosing);
    ArrayNode fields = record.putArray("fields");
    for (String key : KEYS) if (chance(4)) fields.add(field(key, type(namespace, depth - 1)));
    return record;
  }

  JsonNode field(String name, JsonNode type) throws IOException {
    ObjectNode field = decorate(JSON.createObjectNode()).put("name", name).set("type", type);
    if (chance(10)) field.put("order", pick("ascending", "DESCENDING", "ignore"));
    if (type.isArray() && type.toString().contains("\"null\"") && chance(2)) field.putNull("default");
    if (chance(16)) field.set("default", json("null", "0", "3000000000", "1.5", "'A'", "'1e3'", "[]", "{}", "true"));
    return field;
  }

  /** Gives the type a new name, and returns its namespace. */
  String named(ObjectNode type, String enclosing) throws IOException {
    String namespace = chance(3) ? pick("x", "x.y", "") : enclosing;
    String simple = "T" + names.size(), full = namespace.isEmpty() ? simple : namespace + "." + simple;
    if (chance(3) && !namespace.isEmpty()) type.put("name", full);
    else type.put("name", simple).put("namespace", namespace.equals(enclosing) && chance(2) ? null : namespace);
    names.add(full);
    decorate(type);
    return namespace;
  }

  ObjectNode decorate(ObjectNode object) throws IOException {
    if (chance(8)) object.put("doc", "see http://x/* \"é\"\n\u001f😀");
    if (chance(8)) object.set(pick("z", "connect.name"), json("'v'", "null", "[1,1e-4,12345678.5]", "{'b':1,'a':true}"));
    return object;
  }

  void mutate(ArrayNode holder) throws IOException {
    List<JsonNode> containers = new ArrayList<>(List.of(holder));
    for (int i = 0; i < containers.size(); i++) {
      for (JsonNode child : containers.get(i)) if (child.isContainerNode()) containers.add(child);
    }
    JsonNode target = containers.get(random.nextInt(containers.size()));
    if (target instanceof ArrayNode list) {
      if (list != holder && !list.isEmpty() && chance(2)) list.remove(random.nextInt(list.size()));
      else if (list.size() > 1) list.add(list.remove(0));
      else list.insert(0, list == holder ? type("", 1) : TextNode.valueOf(pick(PRIMITIVES)));
      return;
    }
    ObjectNode object = (ObjectNode) target;
    if (chance(12)) {
      object.set(pick("name", "namespace", "type", "aliases", "size", "order", "default", "symbols", "fields"),
          json("null", "-1", "''", "'1a'", "'a-b'", "'int'", "'T1'", "['a','a']", "{}"));
    } else if (object.has("name") && chance(3)) {
      if (!chance(3)) object.putArray("aliases").add(object.get("name")).add(pick("Old", "x.Old", "a"));
      object.put("name", "renamed" + random.nextInt(100));
    } else if (object.get("fields") instanceof ArrayNode fields) {
      ObjectNode added = (ObjectNode) field("added" + fields.size(), type("", 1));
      fields.add(chance(2) ? added.set("default", json("null", "0", "1.5", "'A'", "'Z'", "[]", "{}")) : added);
    } else if (object.has("namespace") && chance(3)) {
      object.put("namespace", "moved");
    } else if (object.get("symbols") instanceof ArrayNode symbols) {
      symbols.add("S" + symbols.size());
    } else if (object.has("precision")) {
      object.put(pick("size", "precision", "scale"), pick(3, 16));
    } else if (object.has("name") || object.has("items") || object.has("values")) {
      String key = object.has("items") ? "items" : object.has("values") ? "values" : "type";
      object.set(key, chance(3) ? JSON.createArrayNode().add("null").add(object.get(key)) : type("", 1));
    } else {
      object.put("type", pick(PRIMITIVES));
    }
  }

  // Values

  void payload(Schema schema, ObjectNode entry) throws IOException {
    // Confluent's serialisers do not use Avro's encoding for this schema.
    if (schema.getType() == Schema.Type.BYTES) return;
    shows = entry.putArray("shows");
    Object value;
    try {
      value = value(schema, 0);
    } catch (NoSuchElementException endless) {
      return;
    }
    EncoderFactory factory = new EncoderFactory().configureBlockSize(64);
    entry.put("binary", write(schema, value, out -> factory.binaryEncoder(out, null)));
    entry.put("blocks", write(schema, value, out -> factory.blockingBinaryEncoder(out, null)));
    try {
      var json = new ByteArrayOutputStream();
      Encoder encoder = factory.jsonEncoder(schema, json);
      write(schema, value, out -> encoder);
      // It writes nothing for a record without fields.
      if (json.size() > 0) entry.put("json", json.toString(StandardCharsets.UTF_8));
    } catch (RuntimeException | StackOverflowError unsupported) {
      // Avro's JSON encoder cannot build its grammar for some recursive types.
    }
  }

  static byte[] write(Schema schema, Object value, Function<OutputStream, Encoder> open) throws IOException {
    var out = new ByteArrayOutputStream();
    Encoder encoder = open.apply(out);
    new GenericDatumWriter<>(schema).write(value, encoder);
    encoder.flush();
    return out.toByteArray();
  }

  Object value(Schema schema, int depth) {
    if (depth > 12) throw new NoSuchElementException();
    int count = depth > 6 ? 0 : random.nextInt(3);
    return switch (schema.getType()) {
      case NULL -> null;
      case BOOLEAN -> random.nextBoolean();
      case INT -> (int) integer(schema, random.nextInt() >> random.nextInt(32));
      case LONG -> integer(schema, random.nextLong() >> random.nextInt(64));
      case FLOAT -> pick(Float.NaN, -0f, Float.MAX_VALUE, Float.NEGATIVE_INFINITY, random.nextFloat());
      case DOUBLE -> pick(Double.NaN, 1d, Double.MIN_VALUE, Double.POSITIVE_INFINITY, random.nextGaussian());
      case STRING -> pick("", "A", "NaN", "2024-02-29", "é\"\\\n😀,");
      case BYTES -> ByteBuffer.wrap(bytes(schema, -1));
      case FIXED -> new GenericData.Fixed(schema, bytes(schema, schema.getFixedSize()));
      case ENUM -> new GenericData.EnumSymbol(schema, pick(schema.getEnumSymbols().toArray()));
      case UNION -> value(pick(schema.getTypes().toArray(Schema[]::new)), depth + 1);
      case ARRAY -> {
        List<Object> items = new ArrayList<>();
        while (items.size() < count) items.add(value(schema.getElementType(), depth + 1));
        yield items;
      }
      case MAP -> {
        Map<String, Object> map = new LinkedHashMap<>();
        while (map.size() < count) map.put(pick(KEYS) + "_".repeat(map.size()), value(schema.getValueType(), depth + 1));
        yield map;
      }
      case RECORD -> {
        var record = new GenericData.Record(schema);
        for (var field : schema.getFields()) record.put(field.pos(), value(field.schema(), depth + 1));
        yield record;
      }
    };
  }

  long integer(Schema schema, long value) {
    LogicalType logical = schema.getLogicalType();
    if (logical == null) shows.add(Long.toString(value));
    if (logical instanceof LogicalTypes.Date && Math.abs(value) < 700_000) shows.add(LocalDate.ofEpochDay(value).toString());
    if (logical instanceof LogicalTypes.TimestampNanos) shows.add(Instant.EPOCH.plusNanos(value).toString().replace("Z", ""));
    return value;
  }

  byte[] bytes(Schema schema, int size) {
    if (schema.getLogicalType() instanceof LogicalTypes.Decimal decimal) {
      BigInteger unscaled = new BigInteger(random.nextInt(140), random).mod(BigInteger.TEN.pow(decimal.getPrecision()));
      BigDecimal value = new BigDecimal(chance(2) ? unscaled.negate() : unscaled, decimal.getScale());
      shows.add(value.toPlainString());
      return size < 0 ? value.unscaledValue().toByteArray() : new Conversions.DecimalConversion().toFixed(value, schema, decimal).bytes();
    }
    byte[] bytes = new byte[size < 0 ? random.nextInt(6) : size];
    random.nextBytes(bytes);
    return bytes;
  }

  JsonNode json(String... choices) throws IOException {
    return JSON.readTree(pick(choices).replace('\'', '"'));
  }

  boolean chance(int oneIn) {
    return random.nextInt(oneIn) == 0;
  }

  @SafeVarargs
  final <T> T pick(T... choices) {
    if (choices.length == 0) throw new NoSuchElementException();
    return choices[random.nextInt(choices.length)];
  }
}
