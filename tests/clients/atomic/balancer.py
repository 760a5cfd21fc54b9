"""A round-robin TCP load balancer for libraries that take one endpoint. It prints its own port.
Usage: balancer.py PORT..."""

import asyncio
import itertools
import sys

ports = itertools.cycle(map(int, sys.argv[1:]))


async def forward(reader, writer):
    try:
        while data := await reader.read(65536):
            writer.write(data)
            await writer.drain()
    except ConnectionError:
        pass  # Closing the other connection passes the failure on.
    finally:
        writer.close()


async def connect(client_reader, client_writer):
    node_reader, node_writer = await asyncio.open_connection("127.0.0.1", next(ports))
    await asyncio.gather(forward(client_reader, node_writer), forward(node_reader, client_writer))


async def main():
    server = await asyncio.start_server(connect, "127.0.0.1", 0)
    print(server.sockets[0].getsockname()[1], flush=True)
    await server.serve_forever()


asyncio.run(main())
