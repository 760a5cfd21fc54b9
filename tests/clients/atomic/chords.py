"""Celery's chords, with DynamoDB as the result backend. Each part of a chord increments a counter,
and the part that draws the last number sends the callback. Usage: chords.py TABLE"""

import os
import queue
import sys
import threading

from celery import Celery, chord, signals
from celery.contrib.testing.worker import start_worker

CHORDS = 20
PARTS = 10

app = Celery(broker="memory://", backend=f"dynamodb://any:any@local/{sys.argv[1]}")
app.conf.update(dynamodb_endpoint_url=os.environ["AWS_ENDPOINT_URL"], worker_prefetch_multiplier=0,
                broker_transport_options={"polling_interval": 0.05})
together = threading.Barrier(PARTS, timeout=120)
sent = []
finished = queue.SimpleQueue()


@app.task
def double(number):
    together.wait()  # The parts of a chord finish at once, and contend for its counter.
    return 2 * number


@app.task
def total(parts):
    return sum(parts)


@signals.before_task_publish.connect
def on_sent(sender, **_):
    sent.append(sender)


@signals.task_postrun.connect
def on_finished(state, **_):
    finished.put(state)


_ = app.backend.client  # Creates the table.
with start_worker(app, pool="threads", concurrency=PARTS, perform_ping_check=False):
    results = [chord(double.s(n) for n in range(PARTS))(total.s()) for _ in range(CHORDS)]
    # A part sends the callback before it finishes, so no task follows once all sent ones are done.
    states = []
    while len(states) < len(sent):
        states.append(finished.get(timeout=120))

assert set(states) == {"SUCCESS"}, states
correct = sum(result.result == PARTS * (PARTS - 1) for result in results)
callbacks = sent.count(total.name)
print(f"{correct} of {CHORDS} chords returned their sum, from {callbacks} callbacks")
sys.exit(0 if correct == callbacks == CHORDS else 1)
