"""Passes open sockets between a core and a worker.

A message in the pipe follows each socket, and says what to do with it. So the receiver finds the socket waiting.
"""

import socket


def send_socket(channel: socket.socket, file_number: int) -> None:
    """Raises OSError; BlockingIOError while the other process has not taken the earlier ones."""
    socket.send_fds(channel, [b"s"], [file_number])


def receive_socket(channel: socket.socket) -> socket.socket | None:
    """Take the next socket. None if this process has too many open files, which closes the connection."""
    _, file_numbers, _, _ = socket.recv_fds(channel, 1, 1)
    if not file_numbers:
        return None
    received = socket.socket(fileno=file_numbers[0])
    # Otherwise the programs that the core starts, such as plugins, could keep the connection open.
    received.set_inheritable(False)
    return received
