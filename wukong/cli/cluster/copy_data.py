"""`wukong cluster copy-data`: its options. The work is in data_download.py."""

import os
import signal
from functools import partial
from pathlib import Path
from typing import Annotated

import typer

from wukong.cli.common import options
from wukong.cli.common.command import command
from wukong.cli.common.output import Result, run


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
    # Clean up as after Ctrl-C, because no erasure reaches the remains of a copy. nohup's choice stays.
    for number in (signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, signal.default_int_handler)
    return run(copy_from_node(config, options.parse_api_urls(api), token or config.manager_token), as_json=as_json)
