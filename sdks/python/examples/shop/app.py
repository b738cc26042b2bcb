"""The connection to codeq, from the variables CODEQ_ENDPOINTS and CODEQ_TOKEN_FILE."""

from codeq import Codeq

app = Codeq()
