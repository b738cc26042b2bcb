"""Confirms each order by mail."""

import os
import smtplib
from email.message import EmailMessage

from codeq import Fail

from .app import app
from .database import transaction


@app.task("mail")
def confirm(order: int) -> None:
    """Sends the confirmation. Any exception but `Fail` causes a retry."""
    try:
        with smtplib.SMTP(os.environ.get("SMTP_SERVER", "localhost:1025"), timeout=30) as server:
            server.send_message(confirmation(order))
    except smtplib.SMTPRecipientsRefused as refusal:
        if all(code >= 500 for code, _ in refusal.recipients.values()):
            raise Fail("the address does not exist") from refusal
        raise


def confirmation(order: int) -> EmailMessage:
    """Returns the same message in each attempt, so that the recipient can recognize a repeat."""
    with transaction() as db:
        [(customer, cents)] = db.execute("SELECT customer, cents FROM orders WHERE id = %s", [order])
    message = EmailMessage()
    message["From"], message["To"], message["Subject"] = "shop@example.org", customer, f"Order {order}"
    message["Message-ID"] = f"<order-{order}@example.org>"
    message.set_content(f"Thank you. We have charged {cents / 100:.2f} EUR.")
    return message
