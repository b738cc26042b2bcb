package codeq.spring;

import static org.assertj.core.api.Assertions.assertThat;

import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyStore;
import javax.crypto.spec.SecretKeySpec;
import javax.net.ssl.SSLContext;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.boot.test.system.CapturedOutput;
import org.springframework.boot.test.system.OutputCaptureExtension;

/** Tests the warnings about the TLS properties of the JVM, with applications that send no request. */
@ExtendWith(OutputCaptureExtension.class)
class TlsStoresTest {
    private static final String TRUST = "javax.net.ssl.trustStore";

    private static void startWith(String... systemProperties) {
        Applications.with().withSystemProperties(systemProperties).run(context -> assertThat(context).hasNotFailed());
    }

    @Test
    void warningsNameTheProperty(@TempDir Path folder, CapturedOutput output) throws Exception {
        // The JVM reads the properties once. This call keeps the mistakes below away from other tests.
        SSLContext.getDefault();
        var file = folder.resolve("store.p12");
        var password = "right".toCharArray();
        var store = KeyStore.getInstance("PKCS12");
        store.load(null, null);
        store.setKeyEntry("key", new SecretKeySpec(new byte[16], "AES"), password, null);
        try (var content = Files.newOutputStream(file)) {
            store.store(content, password);
        }

        startWith(TRUST + "=" + file, TRUST + "Password=right", "javax.net.ssl.keyStore=NONE");
        assertThat(output).doesNotContain("javax.net.ssl");
        startWith(TRUST + "=" + file, TRUST + "Password=wrong");
        assertThat(output).contains("cannot use " + TRUST + "=" + file, TRUST + "Password");
        startWith("javax.net.ssl.keyStore=" + folder.resolve("absent"));
        assertThat(output).contains("cannot use javax.net.ssl.keyStore=" + folder.resolve("absent"));
        Applications.with().withPropertyValues(TRUST + "=" + file)
                .run(context -> assertThat(output).contains(TRUST + " has no effect as a property of Spring"));
    }
}
