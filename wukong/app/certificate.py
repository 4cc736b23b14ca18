"""TLS certificate of wssAddr, reloaded when its files change."""

import asyncio
import logging
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

from wukong.config.keys import WssConfig
from wukong.config.tls import Certificate, read_certificate
from wukong.errors import ConfigError
from wukong.util.metrics import MetricSpec, gauge

log = logging.getLogger("wukong")

_CHECK_INTERVAL_S: Final = 5.0


class ServedCertificate:
    """TLS certificate of the wssAddr listener: watches its files, and calls on_change with each renewed one.

    Existing connections keep the old one."""

    def __init__(self, files: WssConfig, on_change: Callable[[Certificate], None]) -> None:
        self._files = files
        self._on_change = on_change
        self._served: Certificate | None = None
        self._last_error = self._logged_error = ""

    @property
    def has_reload_failed(self) -> bool:
        """Whether the files are unusable, so that an earlier certificate is served."""
        return bool(self._logged_error)

    def remaining_s(self) -> int | None:
        """Seconds until the served certificate expires; None without one."""
        return int(self._served.expires_at_s - time.time()) if self._served is not None else None

    async def read(self) -> Certificate:
        """Read the certificate files and remember the result as the served one, at start and on renewal.

        Raises ConfigError."""
        self._served = await asyncio.to_thread(read_certificate, self._files.cert_file, self._files.key_file)
        return self._served

    async def watch_files(self) -> None:
        """Poll the certificate files every few seconds and reload them if their content changed, until cancelled.

        Compares the content, because modification times are unreliable for mounted and linked files."""
        while True:
            await asyncio.sleep(_CHECK_INTERVAL_S)
            await self.reload(self._files)

    async def reload(self, files: WssConfig) -> None:
        """On each poll and after SIGHUP, serve the files' certificate if it is new and valid, else keep the old one.

        An error is logged only if the next check finds it again: perhaps just one of the two files was written yet."""
        self._files, previous = files, self._served
        if not await asyncio.to_thread(self._has_changed):
            self._last_error = self._logged_error = ""
            return
        try:
            certificate = await self.read()
        except ConfigError as error:
            error_text = str(error)
            if error_text == self._last_error != self._logged_error:
                log.warning("cannot load the renewed certificate, keeping the previous one: %s", error_text)
                self._logged_error = error_text
            self._last_error = error_text
            return
        self._last_error = self._logged_error = ""
        if previous is not None:
            self._on_change(certificate)
            valid_until = time.strftime("%Y-%m-%d %H:%M", time.gmtime(certificate.expires_at_s))
            log.info("new certificate loaded, valid until %s UTC", valid_until)

    def _has_changed(self) -> bool:
        if self._served is None:
            return True
        try:
            stored = Path(self._files.cert_file).read_bytes(), Path(self._files.key_file).read_bytes()
            return stored != (self._served.chain, self._served.key)
        except OSError:
            return True

    def metrics(self) -> Iterator[MetricSpec]:
        yield gauge(
            "wukong_certificate_expiry_timestamp_seconds",
            "Expiry time of the TLS certificate of wssAddr, as a Unix timestamp. A proxy's certificate has no sample.",
            lambda: {("wssAddr",): self._served.expires_at_s} if self._served is not None else {},
            "key",
        )
