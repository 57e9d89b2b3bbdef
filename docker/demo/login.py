"""The demo's smallest application: each simulated login sends a message, a counter and a timer."""

import random
import time

import metlog

metlog.init()
while True:
    with metlog.timer("login_time"):
        time.sleep(random.expovariate(4))
    metlog.send(("browserid", "login"), f"user {random.randrange(100)}")
    metlog.incr("logins")
