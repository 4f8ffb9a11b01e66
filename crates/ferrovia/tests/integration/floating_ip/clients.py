"""Serves slow and quick answers, or asks for them a hundred times a second until SIGTERM."""

import asyncio
import signal
import sys


async def answer(reader, writer):
    try:
        while head := await reader.readuntil(b"\r\n\r\n"):
            await asyncio.sleep(0.3 if b"/slow" in head else 0)
            writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")
            await writer.drain()
    except (asyncio.IncompleteReadError, ConnectionError):
        pass
    writer.close()


async def serve(address):
    server = await asyncio.start_server(answer, address, 9000)
    await server.serve_forever()


async def ask_once(path):
    reader, writer = await asyncio.open_connection("192.0.2.10", 80)
    writer.write(b"GET %s HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n" % path)
    response = await reader.read()
    writer.close()
    if not response.endswith(b"\r\n\r\nok"):
        raise ConnectionError(response[:40])


async def ask():
    ended = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, ended.set)
    asked = []
    # drain.sh counts the lines.
    sent = open("sent", "a")
    while not ended.is_set():
        path = b"/slow" if len(asked) % 3 == 0 else b"/"
        asked.append(asyncio.create_task(asyncio.wait_for(ask_once(path), 5)))
        print(path.decode(), file=sent, flush=True)
        await asyncio.sleep(0.01)
    outcomes = await asyncio.gather(*asked, return_exceptions=True)
    lost = [repr(outcome) for outcome in outcomes if outcome is not None]
    print("enough" if len(outcomes) > 100 else "too few", "requests,", len(lost), "lost", *lost[:5])


asyncio.run(serve(sys.argv[2]) if sys.argv[1] == "serve" else ask())
