"""The rules of old formats that today's rules have replaced. They must never change.

Today's rules hand over to these modules, which therefore import nothing from messages/, members/ and users/.
"""
