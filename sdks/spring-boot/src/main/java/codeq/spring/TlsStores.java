package codeq.spring;

import java.io.FileInputStream;
import java.io.IOException;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.util.List;
import org.springframework.core.env.Environment;

/**
 * Warns of mistakes in the TLS properties of the JVM, which the JDK ignores or reports without the property. They do
 * not stop the start, because the client may use plain HTTP or an {@code HttpClient} of the application.
 */
final class TlsStores {
    private TlsStores() {}

    static void check(Environment environment) {
        for (var property : List.of("javax.net.ssl.trustStore", "javax.net.ssl.keyStore")) {
            var file = System.getProperty(property, "");
            if (file.isEmpty() && !environment.getProperty(property, "").isEmpty()) {
                CodeqWorker.LOG.warn(property + " has no effect as a property of Spring; pass it to the JVM with -D");
            } else if (!file.isEmpty() && !file.equals("NONE")) {
                checkFile(property, file);
            }
        }
    }

    private static void checkFile(String property, String file) {
        var failure = "cannot use " + property + "=" + file + ": ";
        var advice = "; check the file, " + property + "Password and " + property + "Type";
        var password = System.getProperty(property + "Password", "");
        try (var content = new FileInputStream(file)) {
            var store = KeyStore.getInstance(System.getProperty(property + "Type", KeyStore.getDefaultType()));
            store.load(content, password.isEmpty() ? null : password.toCharArray());
            if (store.size() == 0) {
                CodeqWorker.LOG.warn(failure + "it has no readable entry" + advice);
            }
        } catch (IOException | GeneralSecurityException unreadable) {
            CodeqWorker.LOG.warn(failure + unreadable.getMessage() + advice);
        }
    }
}
