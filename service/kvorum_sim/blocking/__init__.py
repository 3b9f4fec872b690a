"""
Runs the client's own code for blocking callers on virtual time: `DirectCaller`, `Line`, and coroutines run `inline`.

`threads` lets a function block, and `descriptors` stands for the sockets, the selector and `poll` of the system::

    host = Host(world.loop)
    client = world.clients.new_client(place, endpoints, seed, blocking=host)
    with simulated_system():
        value = await in_thread(lambda: host.run(client.get(b"key")))
"""
