package shop;

import codeq.JobException;
import codeq.spring.CodeqHandler;
import codeq.spring.CodeqSchedule;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.stereotype.Component;

/** Sends mail. */
@Component
class MailWorker {
    private static final Logger LOG = LoggerFactory.getLogger(MailWorker.class);

    @CodeqHandler("mail")
    String send(Mail mail) {
        if (!mail.to().contains("@")) {
            throw JobException.fail("invalid address " + mail.to()); // no retry
        }
        LOG.info("to {}: {}", mail.to(), mail.text());
        return "sent to " + mail.to();
    }

    @CodeqHandler("digest")
    @CodeqSchedule(name = "daily", cron = "0 8 * * *", zone = "Europe/Berlin")
    String digest() {
        return send(new Mail("team@example.org", "The orders of yesterday"));
    }
}
