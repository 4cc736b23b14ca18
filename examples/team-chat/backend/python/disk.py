"""Files in a folder of the back end, for running without S3. As there, an upload needs a signed address."""

import asyncio
import hmac
import json
import secrets
from pathlib import Path

FOLDER = Path("uploads")
SECRET = secrets.token_bytes(32)
# Each file counts this much more than its size, which also limits the number of files.
OVERHEAD_BYTES = 8 << 10
FOLDER_LIMIT_BYTES = 1 << 30


class Disk:
    def __init__(self) -> None:
        FOLDER.mkdir(exist_ok=True)
        self.used_bytes = sum(path.stat().st_size + OVERHEAD_BYTES for path in FOLDER.glob("*.bin"))

    def has_room(self, size: int) -> bool:
        return self.used_bytes + size + OVERHEAD_BYTES <= FOLDER_LIMIT_BYTES

    def sign_upload(self, key: str, headers: dict[str, str], size: int) -> str:
        fields = json.dumps([key, size, headers["Content-Type"], headers["Content-Disposition"]])
        return f"/files/{key}?signature={hmac.new(SECRET, fields.encode(), 'sha256').hexdigest()}"

    def is_signed(self, url: str, key: str, headers: dict[str, str], size: int) -> bool:
        return hmac.compare_digest(url.encode(), self.sign_upload(key, headers, size).encode())

    async def write(self, key: str, headers: dict[str, str], content: bytes) -> None:
        """Raise FileExistsError if the key is taken, so a file never changes after it was sent."""

        def write_both() -> None:
            # With this ending, a program that serves the folder by mistake doesn't take a file for a page.
            with (FOLDER / f"{key}.bin").open("xb") as file:
                file.write(content)
            (FOLDER / f"{key}.json").write_text(json.dumps(headers))

        self.used_bytes += len(content) + OVERHEAD_BYTES
        try:
            await asyncio.to_thread(write_both)
        except OSError:
            self.used_bytes -= len(content) + OVERHEAD_BYTES
            raise

    async def read(self, key: str) -> tuple[dict[str, str], bytes]:
        """Return the headers and the content. Raise FileNotFoundError unless the file is complete."""
        headers = json.loads(await asyncio.to_thread((FOLDER / f"{key}.json").read_text))
        return headers, await asyncio.to_thread((FOLDER / f"{key}.bin").read_bytes)
