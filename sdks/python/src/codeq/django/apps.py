"""The entry for `INSTALLED_APPS`, through which Django finds the command `codeq_worker`."""

from django.apps import AppConfig


class CodeqConfig(AppConfig):
    """Names the application. Its default label would be `django`."""

    name = "codeq.django"
    label = "codeq"
