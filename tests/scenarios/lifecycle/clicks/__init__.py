"""The clicks of a life cycle: a second source, which is removed, replaced and moved. In the order of reading:

definitions   the source and its view
model         the clicks in its topic, and those that it has counted or lost
checks        reads and training sets, compared with the model
"""
