"""The sinks of a life cycle that deliver to Redis and, exactly once, to Kafka. In the order of reading:

definitions   the sinks and their view
checks        what the destinations have, compared with the model
"""
