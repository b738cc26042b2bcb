"""The version of the SDK, and how it names itself to the server."""

import platform

VERSION = "0.7.0"
USER_AGENT = f"codeq-python/{VERSION} python/{platform.python_version()}"
