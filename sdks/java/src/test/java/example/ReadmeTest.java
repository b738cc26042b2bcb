package example;

import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import org.junit.jupiter.api.Test;

/** Checks that each Java and XML snippet of the README is part of a file that is compiled. */
class ReadmeTest {
    private static String withoutIndent(Path file) {
        try (var lines = Files.lines(file)) {
            return lines.map(String::strip).collect(Collectors.joining("\n", "\n", "\n"));
        } catch (IOException failure) {
            throw new IllegalStateException(file.toString(), failure);
        }
    }

    @Test
    void compilesEachSnippet() throws IOException {
        String compiled;
        try (var tests = Files.walk(Path.of("src/test")); var examples = Files.walk(Path.of("examples"));
                var starter = Files.walk(Path.of("../spring-boot"))) {
            compiled = java.util.stream.Stream.of(tests, examples, starter).flatMap(files -> files)
                    .filter(file -> !file.toString().contains("target") && file.toString().matches(".*\\.(java|xml)"))
                    .map(ReadmeTest::withoutIndent)
                    .collect(Collectors.joining());
        }
        var snippets = Pattern.compile("\n```(?:java|xml)(\n.*?\n)```", Pattern.DOTALL).matcher(withoutIndent(Path.of("README.md")));
        boolean isEmpty = true;
        while (snippets.find()) {
            isEmpty = false;
            // `cargo xtask sdks` runs the first program.
            boolean isProgram = snippets.group(1).contains("static void main");
            assertTrue(isProgram || compiled.contains(snippets.group(1)), "this snippet is in no example:" + snippets.group(1));
        }
        assertFalse(isEmpty);
    }
}
