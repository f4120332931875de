# The tutorial sets up everything itself. This file marks it as a page that needs TigerBeetle's Python client.
