"""`wukong cluster copy-data`: its options. The work is in data_download.py."""

import os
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

    config, _ = load_config(config_file, os.environ, local_defaults=False, detect_ip=str, reads_key_files=False)
    if config.cluster.is_front:
        raise ValueError(f"{config_file} is the configuration of a front, which stores no data; just start it")
    return run(copy_from_node(config, options.parse_api_urls(api), token or config.manager_token), as_json=as_json)
