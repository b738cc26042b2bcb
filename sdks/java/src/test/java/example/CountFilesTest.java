package example;

import static org.junit.jupiter.api.Assertions.assertEquals;

import codeq.Codeq;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;

@Timeout(600)
class CountFilesTest {
    @Test
    void countsTheFilesOfAllFolders(@TempDir Path root) throws Exception {
        for (var name : List.of("a", "b/c", "b/d/e", "b/d/f", "g/h")) {
            Files.createDirectories(root.resolve(name).getParent());
            Files.createFile(root.resolve(name));
        }
        try (var codeq = Codeq.inMemory()) {
            assertEquals(5, CountFiles.count(codeq, root.toString()));
        }
    }
}
