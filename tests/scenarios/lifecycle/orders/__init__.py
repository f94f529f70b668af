"""The orders of a life cycle, which are rows that change. In the order of reading:

definitions   their source, which has a `row_key`, and its views
edits         the features of these views, and what a user changes
model         the current rows at each time, and their values
topic         their records, in the deployment and in the model
checks        reads, `explain` and training sets, compared with the model
"""
