"""The adapter of duplicates.toml. All nodes share one append-only log per cart."""

import json
import os
import sys
from pathlib import Path

additions = 0
for line in sys.stdin:
    request = json.loads(line)
    response = {"type": "ok"}
    with open(Path(os.environ["NODE_DIR"]).parent / f"{request['cart']}.log", "a+") as log:
        if request["f"] == "read":
            log.seek(0)
            # The last line may still be incomplete.
            writes = [json.loads(entry) for entry in log.read().split("\n")[:-1]]
            cancelled = {add_id for write in writes for add_id in write.get("add_ids", [])}
            items = [write["item"] for write in writes if write["f"] == "add"]
            response["items"] = [item for item in items if item["add_id"] not in cancelled]
        else:
            additions += request["f"] == "add"
            log.write(line * (2 if additions % 10 == 0 else 1))
    print(json.dumps(response), flush=True)
