package codeq;

import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.condition.EnabledIfEnvironmentVariable;

/** Runs the tests of the shared rules with a real server. */
@EnabledIfEnvironmentVariable(named = "CODEQ_PROGRAM", matches = ".+")
class ServerRulesTest extends MemoryRulesTest {
    @AutoClose
    private TestServer server;

    @Override
    Codeq connect() {
        server = TestServer.start();
        return server.client();
    }
}
