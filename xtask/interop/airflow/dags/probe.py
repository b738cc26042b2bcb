"""A DAG whose tasks record each run in the file `runs`. The first one waits for a file with the name of the DAG run."""

from airflow.providers.standard.operators.bash import BashOperator
from airflow.sdk import DAG

RECORD = "cd $AIRFLOW_HOME; echo {{ run_id }}/{{ task.task_id }} >> runs; until test -e {{ run_id }}; do sleep 0.1; done"

with DAG("probe", schedule=None, is_paused_upon_creation=False):
    first, *others = (BashOperator(task_id=name, bash_command=RECORD) for name in ("first", "left", "right"))
    first.set_downstream(others)
