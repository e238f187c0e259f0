"""Uses counters over the Redis protocol with redis-py. See docs/resp.md.

    python3 counters.py [HOST:PORT]
"""

import sys

import redis

liana = redis.Redis.from_url("redis://" + (sys.argv[1] if len(sys.argv) > 1 else "127.0.0.1:7402"))
liana.delete("clicks", "signups")

# By default, a redis-py pipeline is a transaction, which cannot span hash slots.
try:
    liana.pipeline().incr("clicks").incr("signups").execute()
except redis.ResponseError as err:
    print(err)
    print("transaction: rejected")

print("pipeline:", *liana.pipeline(transaction=False).incr("clicks").incr("signups").execute())
