package codeq;

import org.junit.jupiter.api.condition.EnabledIfEnvironmentVariable;

/** Tests of logs with the test server that {@code cargo xtask sdks java} starts. */
@EnabledIfEnvironmentVariable(named = "CODEQ_PROGRAM", matches = ".+")
@EnabledIfEnvironmentVariable(named = "CODEQ_ENDPOINTS", matches = ".+")
class ServerLogTest extends LogTest {
    @Override
    Codeq connect() {
        return Codeq.connect();
    }
}
