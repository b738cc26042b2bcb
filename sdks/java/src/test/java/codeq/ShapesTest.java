package codeq;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.io.IOException;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.TreeSet;
import java.util.stream.Stream;
import org.junit.jupiter.api.DynamicTest;
import org.junit.jupiter.api.TestFactory;
import org.junit.jupiter.api.condition.EnabledIfEnvironmentVariable;

/** Compares the records in {@code shapes.properties} with the OpenAPI document of the server. */
@EnabledIfEnvironmentVariable(named = "CODEQ_PROGRAM", matches = ".+")
@EnabledIfEnvironmentVariable(named = "CODEQ_ENDPOINTS", matches = ".+")
class ShapesTest {
    private record Document(Components components) {}

    private record Components(Map<String, Schema> schemas) {}

    private record Schema(Map<String, Schema> properties, Schema items, List<Schema> anyOf) {
        Stream<String> members() {
            var own = properties == null ? Stream.<String>empty() : properties.keySet().stream();
            return Stream.concat(own, Wire.list(anyOf).stream().flatMap(Schema::members));
        }
    }

    @TestFactory
    Stream<DynamicTest> readsTheMembersOfTheDocument() throws IOException {
        var shapes = new Properties();
        try (var codeq = Codeq.connect(); var file = getClass().getResourceAsStream("/shapes.properties")) {
            shapes.load(file);
            var schemas = codeq.request("GET", "/openapi.json", null, Document.class).components().schemas();
            return shapes.stringPropertyNames().stream().map(name ->
                    DynamicTest.dynamicTest(name, () -> compare(name, shapes.getProperty(name).split(" +"), schemas)));
        }
    }

    private static void compare(String name, String[] words, Map<String, Schema> schemas) throws Exception {
        var shape = RecordShape.of(Class.forName("codeq." + name.replace('.', '$')));
        var known = new TreeSet<>(shape.components().stream().map(RecordShape.Component::name).toList());
        var served = new TreeSet<String>();
        for (var word : words) {
            if (word.startsWith("-")) {
                known.add(word.substring(1));
            } else {
                // "Schema.list" names the items of a list.
                var path = word.split("\\.");
                var schema = schemas.get(path[0]);
                (path.length == 1 ? schema : schema.properties().get(path[1]).items()).members().forEach(served::add);
            }
        }
        var unknown = known.stream().filter(member -> !served.contains(member)).toList();
        assertEquals(List.of(), unknown, "members of " + name + " that the server lacks");
        served.removeAll(known);
        assertEquals(List.of(), List.copyOf(served), "members to add to " + name + " or to shapes.properties");
    }
}
