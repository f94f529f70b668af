"""The derived source of a life cycle. In the order of reading:

definitions   its lookups, and the views that use them
model         the values that each event may have looked up
checks        reads and training sets, compared with the model
"""
