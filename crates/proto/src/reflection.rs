//! The standard reflection service.

use crate::wire::messages;

/// Path of the method.
pub const INFO: &str = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo";

/// Path of the method in the earlier version, which many tools still call. Its messages have the same fields.
pub const INFO_ALPHA: &str = "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo";

messages! { "grpc.reflection.v1":
    ServerReflectionRequest<'a> {
        1 host: &'a str,
        3 file_by_filename: Option<&'a str>,
        4 file_containing_symbol: Option<&'a str>,
        5 file_containing_extension: Option<ExtensionRequest<'a>>,
        6 all_extension_numbers_of_type: Option<&'a str>,
        7 list_services: Option<&'a str>,
    }
    ExtensionRequest<'a> {
        1 containing_type: &'a str,
        2 extension_number: i32,
    }
    ServerReflectionResponse<'a> {
        1 valid_host: &'a str,
        2 original_request: Option<ServerReflectionRequest<'a>>,
        4 file_descriptor_response: Option<FileDescriptorResponse<'a>>,
        5 all_extension_numbers_response: Option<ExtensionNumberResponse<'a>>,
        6 list_services_response: Option<ListServiceResponse<'a>>,
        7 error_response: Option<ErrorResponse<'a>>,
    }
    FileDescriptorResponse<'a> {
        1 file_descriptor_proto: Vec<&'a [u8]>,
    }
    ExtensionNumberResponse<'a> {
        1 base_type_name: &'a str,
        2 extension_number: Vec<i32>,
    }
    ListServiceResponse<'a> {
        1 service: Vec<ServiceResponse<'a>>,
    }
    ServiceResponse<'a> {
        1 name: &'a str,
    }
    ErrorResponse<'a> {
        1 error_code: i32,
        2 error_message: &'a str,
    }
}
