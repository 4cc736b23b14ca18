"""`wukong cluster copy-data`: its options. The work is in data_download.py."""

import math
import os
import signal
import time
from functools import partial
from pathlib import Path
from types import FrameType
from typing import Annotated

import typer

from wukong.cli.common import options
from wukong.cli.common.command import command
from wukong.cli.common.output import DOUBLE_PRESS_S, Result, run


@command
def copy_data(
    as_json: bool,
    api: options.Api,
    config_file: Annotated[
        Path,
        typer.Option("--config", "-c", help="The new node's configuration file.", metavar="FILE", parser=options.path),
    ] = Path("wk.yaml"),
    token: options.Token = "",
) -> Result:
    """Fill a new node's empty data directory with the database and search index of a running node.

    Run it on the new machine, before the node's first start. On a large site, this is much faster than starting the
    node empty. Both nodes need the same version. Without --token, the command uses the managerToken in the file.

    Example: wukong cluster copy-data --config wk.yaml --api http://10.0.0.1:5001
    """
    from wukong.cli.cluster.data_download import copy_from_node
    from wukong.config import load_config

    load = partial(load_config, config_file, local_defaults=False, detect_ip=str, reads_key_files=False)
    config, _ = load(os.environ)
    if config.cluster.is_front:
        raise ValueError(f"{config_file} is the configuration of a front, which stores no data; just start it")
    if not os.geteuid() and load({**os.environ, "HOME": "/nonexistent"})[0].data_dir != config.data_dir:
        raise ValueError(
            f"the data would be copied to {config.data_dir}, where only a server of root would find it. Set rootDir in "
            f"{config_file} to an absolute path, or run this command as the server's user"
        )
    # No erasure reaches the remains of a copy, so they must be deleted.
    _treat_stop_signals_as_ctrl_c()
    return run(copy_from_node(config, options.parse_api_urls(api), token or config.manager_token), as_json=as_json)


def _treat_stop_signals_as_ctrl_c() -> None:
    last_s = -math.inf

    def interrupt(number: int, frame: FrameType | None) -> None:
        nonlocal last_s
        # A closed terminal and `timeout` can both signal twice, which would interrupt the clean-up.
        if time.monotonic() - last_s > DOUBLE_PRESS_S:
            last_s, handler = time.monotonic(), signal.getsignal(signal.SIGINT)
            (handler if callable(handler) else signal.default_int_handler)(number, frame)

    for number in (signal.SIGTERM, signal.SIGHUP):
        # nohup's choice stays.
        if signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, interrupt)
