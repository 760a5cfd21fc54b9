"""The secret that signs the shop's cookies.

A new secret loses every guest's cart, and whoever knows the secret can log in as anybody. It must
therefore outlast a restart, and be neither a constant nor in the repository.
"""

import os
import secrets
from contextlib import suppress
from functools import cache
from pathlib import Path
from tempfile import NamedTemporaryFile


@cache
def load() -> bytes:
    """Returns SHOP_SECRET, or else the secret in the user's state directory, which it creates."""
    if secret := os.environb.get(b"SHOP_SECRET"):
        return secret
    state = Path(os.environ.get("XDG_STATE_HOME", ""))
    if not state.is_absolute():
        state = Path.home() / ".local/state"
    path = state / "cartwheel-shop/secret"
    if not path.exists():
        create(path)
    if secret := path.read_bytes().strip():
        return secret
    raise ValueError(f"{path} is empty")


def create(path: Path) -> None:
    """Atomically writes a random secret with mode 600, unless another process is first."""
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    with NamedTemporaryFile("w", dir=path.parent) as file:
        print(secrets.token_hex(32), file=file, flush=True)
        os.fsync(file.fileno())
        with suppress(FileExistsError):
            os.link(file.name, path)
