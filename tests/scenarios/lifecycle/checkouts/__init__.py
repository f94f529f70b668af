"""Checkouts, whose derived source looks up orders: in a view of the changing rows, and in a table from their topic.

The nodes' clock dates the versions of orders, so checkouts use that clock too. In the order of reading:

definitions   their source, its derived source, and what is looked up
model         the one value that each lookup must have
checks        reads and training sets, compared with the model
"""
